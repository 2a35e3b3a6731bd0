"""Search conversations, build the context for a prompt, and report the sources of an answer."""
