"""What is stored for searching messages: their table of columns, and their vectors."""
