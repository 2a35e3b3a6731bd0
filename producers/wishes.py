"""The released name of `mnemolog.producers.prepared_commands`."""

from mnemolog.producers.prepared_commands import *  # noqa: F403 -- everything keeps its old address
