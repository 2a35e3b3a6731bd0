"""Storage for the log of commands and facts, on SQLite or Kafka."""
