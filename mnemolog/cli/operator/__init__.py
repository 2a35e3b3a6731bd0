"""Data access for operator commands, in embedded mode or on Kafka."""
