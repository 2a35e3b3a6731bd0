"""Code shared by all vector indexes."""
