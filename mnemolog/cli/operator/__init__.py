"""How the operator's commands reach the data, in a folder or on Kafka."""
