"""The distributed runtime: gateways and workers on Kafka, Redis and Qdrant."""
