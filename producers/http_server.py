"""A compatibility alias for `mnemolog.producers.server_connection`."""

from mnemolog.producers.server_connection import *  # noqa: F403 -- re-export all names
from mnemolog.producers.server_connection import ServerConnection

HttpServer = ServerConnection
