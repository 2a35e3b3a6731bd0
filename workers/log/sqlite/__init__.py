"""The log in a folder's SQLite database."""
