"""Import a person's export."""
