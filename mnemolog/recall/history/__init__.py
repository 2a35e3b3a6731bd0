"""One owner's cached index of messages, and the snapshot through which a search reads it."""
