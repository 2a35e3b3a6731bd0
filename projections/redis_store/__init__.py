"""The Redis store for the views."""
