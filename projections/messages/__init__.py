"""Column tables and vector storage for message search."""
