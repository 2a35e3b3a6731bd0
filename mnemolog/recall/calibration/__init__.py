"""Calibrate an embedding model for recall, using a fixed set of example sentences."""
