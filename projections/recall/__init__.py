"""Ranking of memories and messages, the index of messages, and the context for a turn."""
