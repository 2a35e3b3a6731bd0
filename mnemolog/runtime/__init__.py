"""Contains only the entry point, `cli.py`, which installed hooks and service files refer to by name."""
