"""Audit queries: history, past states, reads, changes and erasures."""
