"""The released name of `mnemolog.producers.server_connection`."""

from mnemolog.producers.server_connection import *  # noqa: F403 -- everything keeps its old address
from mnemolog.producers.server_connection import ServerConnection

HttpServer = ServerConnection
