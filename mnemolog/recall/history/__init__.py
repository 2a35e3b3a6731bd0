"""Cache each owner's message index, and provide snapshots of it for searches."""
