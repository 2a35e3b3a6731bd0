"""A compatibility alias for `mnemolog.producers.prepared_commands`."""

from mnemolog.producers.prepared_commands import *  # noqa: F403 -- re-export all names
