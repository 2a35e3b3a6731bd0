"""Measure search accuracy on questions with known answers."""
