"""Legacy transports, kept for backward compatibility. `Memory` uses `mnemolog.client.transport`."""

from __future__ import annotations

import os
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from mnemolog.client.requests import ClientRequest, HttpAnswer
from mnemolog.client.transport import Token, open_transport

__all__ = ["ToFolder", "ToServer", "Token", "Way", "way"]


class Way:
    """A transport that can send on other threads."""

    def __init__(self, where: str | os.PathLike[str] | None, token: Token | None) -> None:
        self._transport = open_transport(where, token)
        self._threads = ThreadPoolExecutor(32)

    def send(self, request: ClientRequest[Any]) -> HttpAnswer:
        """Return the response. Raises Unavailable if there is none."""
        return self._transport.send(request)

    def begin(self, request: ClientRequest[Any]) -> Future[HttpAnswer]:
        """Send a request on another thread."""
        return self._threads.submit(self.send, request)

    def close(self) -> None:
        """Close the connections or the folder."""
        self._threads.shutdown()
        self._transport.close()


class ToFolder(Way):
    """A transport for a data folder."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, None)


class ToServer(Way):
    """A transport for a server."""

    def __init__(self, url: str, token: Token | None) -> None:
        super().__init__(url, token or "")


way = Way
