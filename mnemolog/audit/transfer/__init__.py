"""Export and import the log, and maintain the list of erasures that a restored backup needs."""
