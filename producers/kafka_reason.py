"""The released name of `mnemolog.producers.kafka_connections`."""

from mnemolog.producers.kafka_connections import *  # noqa: F403 -- everything keeps its old address
