"""The search index of an embedded server: Qdrant's engine in this process, on a folder."""
