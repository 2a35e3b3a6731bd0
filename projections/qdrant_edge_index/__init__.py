"""The embedded vector index, which runs Qdrant's engine in-process."""
