"""Benchmark the Kafka pipeline, from `publish` until a turn is readable and searchable."""
