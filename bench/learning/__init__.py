"""Measure learning with a real language model."""
