"""Earlier names of the transports, for programs that import them."""

from mnemolog.client.http_transport import HttpTransport as ToServer
from mnemolog.client.transport import FolderTransport as ToFolder
from mnemolog.client.transport import Token
from mnemolog.client.transport import Transport as Way
from mnemolog.client.transport import open_transport as way

__all__ = ["ToFolder", "ToServer", "Token", "Way", "way"]
