"""The sources of messages for a context, one per module."""
