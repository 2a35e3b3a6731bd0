"""What a person waits for in a chat, beside an earlier release and beside chromadb."""
