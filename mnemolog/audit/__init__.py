"""Query past states and histories, and verify that the log and everything derived from it agree."""
