"""The inbox topic, which accepts commands with any key, and the router that forwards them to the right partition."""
