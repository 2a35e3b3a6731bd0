"""Helpers that interrupt an operation between any two of its steps."""
