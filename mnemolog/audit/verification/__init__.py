"""Verify that the log, views and vectors are consistent and unmodified."""
