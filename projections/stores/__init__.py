"""The SQLite store for the views."""
