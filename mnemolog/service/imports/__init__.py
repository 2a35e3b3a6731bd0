"""Import a user's export."""
