"""Reconstruct a stream's history, or the state at any point in time."""
