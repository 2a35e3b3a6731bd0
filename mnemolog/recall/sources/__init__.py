"""The sources of a context's messages, one in each module."""
