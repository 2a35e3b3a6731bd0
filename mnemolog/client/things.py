"""The released name of `mnemolog.client.models`."""

from mnemolog.client.models import *  # noqa: F403 -- everything keeps its old address
