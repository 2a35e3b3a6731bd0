"""The pipeline on Kafka, from `publish` until a turn can be read and searched."""
