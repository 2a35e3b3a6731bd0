"""Search conversations, gather the context for a prompt, and tell what an answer was given."""
