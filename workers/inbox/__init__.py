"""The inbox: a topic that takes commands under any key, and the router that forwards them to their partitions."""
