"""A compatibility alias for `mnemolog.producers.kafka_connections`."""

from mnemolog.producers.kafka_connections import *  # noqa: F403 -- re-export all names
