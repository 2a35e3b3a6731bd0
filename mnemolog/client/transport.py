"""Send a client's requests to a server, or to a folder that is opened in this process.

Both use the same requests, so they give the same answers.
"""

from __future__ import annotations

import asyncio
import os
import re
import ssl
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Any, Protocol

from mnemolog.client.errors import Invalid
from mnemolog.client.requests import ClientRequest, HttpAnswer

_HOST = re.compile(r"[\w.-]+:[0-9]+")
Token = str | Callable[[], str]
"""A token, or a function that returns the one that is valid now."""
Verify = ssl.SSLContext | str | os.PathLike[str]
"""Whom TLS trusts: a context, or a file of certificates in PEM."""


class Transport(Protocol):
    """Sends requests. Thread-safe."""

    def send(self, request: ClientRequest[Any]) -> HttpAnswer:
        """Return the response. Raises Unavailable if there is none."""
        ...

    async def asend(self, request: ClientRequest[Any]) -> HttpAnswer:
        """Do the same without blocking the event loop."""
        ...

    def close(self) -> None:
        """Close connections or the folder. No request may follow."""
        ...

    async def aclose(self) -> None:
        """Do the same without blocking the event loop."""
        ...


def open_transport(
    where: str | os.PathLike[str] | None, token: Token | None, verify: Verify | None = None
) -> Transport:
    """Return the connection to a folder or a server. Raises Invalid, Unavailable."""
    if where is None or token is None:
        from mnemolog.runtime.settings.environment import server_named

        named = server_named()
        where = named.url if where is None else where
        token = named.token if token is None else token
    if not where:
        message = 'say where the memory is: a folder, Memory("./memory"), or a server by its URL or MNEMOLOG_URL'
        raise Invalid(message)
    place = os.fspath(where)
    if place.lower().startswith(("http://", "https://")):
        from mnemolog.client.http_transport import HttpTransport

        return HttpTransport(place, token, verify)
    if "://" in place or _HOST.fullmatch(place):
        message = f"{place} is neither a folder nor the URL of a server, which begins with http:// or https://"
        raise Invalid(message)
    return FolderTransport(Path(place))


class FolderTransport:
    """A folder, opened in this process. The service runs on its own threads."""

    def __init__(self, folder: Path) -> None:
        """Open the folder, or share it if it is open in this process. Raises FolderInUse, Unavailable."""
        try:
            from mnemolog.runtime.embedded.in_process import hold
        except ImportError as error:
            message = f"a memory in a folder needs more packages ({error.name}): pip install 'mnemolog[embedded]'"
            raise Invalid(message) from error
        self._held = hold(folder)
        self._let_go = weakref.finalize(self, self._held.release)
        self._let_go.atexit = False  # the folder itself is closed when the program ends

    def begin(self, request: ClientRequest[Any]) -> Future[HttpAnswer]:
        """Run a request's use case in this process."""
        answered: Future[HttpAnswer] = Future()
        answered.set_running_or_notify_cancel()  # a caller that no longer waits cannot call the request back
        asked = self._held.call(request.operation, request.encoded_arguments, request.key)

        def tell(done: Future[Any]) -> None:
            if (error := done.exception()) is not None:
                answered.set_exception(error)
            else:
                answered.set_result(HttpAnswer(*done.result()))

        asked.add_done_callback(tell)
        return answered

    def send(self, request: ClientRequest[Any]) -> HttpAnswer:
        """Send a request and wait for the response."""
        return self.begin(request).result()

    async def asend(self, request: ClientRequest[Any]) -> HttpAnswer:
        """Send a request and await the response."""
        return await asyncio.wrap_future(self.begin(request))

    def close(self) -> None:
        """Release the folder. The last user closes it."""
        self._let_go()

    async def aclose(self) -> None:
        """Release the folder on another thread, as closing writes to disk."""
        await asyncio.to_thread(self.close)
