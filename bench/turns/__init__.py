"""What a person waits for in a chat."""
