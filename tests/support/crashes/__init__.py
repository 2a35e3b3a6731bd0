"""Helpers that stop work between any two of its steps."""
