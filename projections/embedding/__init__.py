"""Embedding models, which convert text to vectors."""
