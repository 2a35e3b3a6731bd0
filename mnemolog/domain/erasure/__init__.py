"""Erasure: its facts record which data was removed, and contain nothing that a caller wrote."""
