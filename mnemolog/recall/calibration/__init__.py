"""What recall needs to know about an embedding model, derived from a fixed set of sentences."""
