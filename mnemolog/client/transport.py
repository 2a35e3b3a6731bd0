"""Send a client's requests to a server, or to a folder.

Both use the same requests, so they give the same answers.
"""

from __future__ import annotations

import asyncio
import os
import re
import ssl
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from mnemolog.client.errors import Invalid
from mnemolog.client.requests import ClientRequest, HttpAnswer

_TENANT = re.compile(r"[^/\s][^/]*(/[^/]+)?")
_LONGEST_TENANT = 256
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


@dataclass(frozen=True, slots=True)
class FolderOptions:
    """The arguments of `Memory` that say how to open a folder."""

    tenant: str | None = None
    model: str | None = None
    exclusive: bool = False
    patience: float = 60.0


_DEFAULTS = FolderOptions()


def open_transport(
    where: str | os.PathLike[str] | None,
    token: Token | None,
    verify: Verify | None = None,
    options: FolderOptions = _DEFAULTS,
) -> Transport:
    """Return the connection to a folder or a server. Raises Invalid, Unavailable."""
    if where is None or token is None:
        from mnemolog.runtime.settings.environment import read_server_variables

        named = read_server_variables()
        where = named.url if where is None else where
        token = named.token if token is None else token
    if not where:
        message = 'say where the memory is: a folder, Memory("./memory"), or a server by its URL or MNEMOLOG_URL'
        raise Invalid(message)
    place = os.fspath(where)
    if place.lower().startswith(("http://", "https://")):
        from mnemolog.client.http_transport import HttpTransport

        if options.tenant is not None or options.model or options.exclusive:
            message = "tenant, model and exclusive are for a folder: a server has its own model, a token its tenant"
            raise Invalid(message)
        return HttpTransport(place, token, verify)
    if "://" in place or _HOST.fullmatch(place):
        message = f"{place} is neither a folder nor the URL of a server, which begins with http:// or https://"
        raise Invalid(message)
    return FolderTransport(Path(place), options)


class FolderTransport:
    """A folder. The service runs in this process, or in another that has opened the folder first."""

    def __init__(self, folder: Path, options: FolderOptions = _DEFAULTS) -> None:
        """Open the folder. Raises FolderInUse, Invalid, Unavailable."""
        tenant = options.tenant
        if tenant is not None and not (
            _TENANT.fullmatch(tenant) and tenant.isprintable() and len(tenant) <= _LONGEST_TENANT
        ):
            message = f"a tenant is a name, or provider/subscriber, of at most {_LONGEST_TENANT} characters"
            raise Invalid(message)
        try:
            from mnemolog.runtime.settings.environment import read_program_settings
            from mnemolog.runtime.sharing.lease import FolderLease

            settings = read_program_settings(folder, options.model)
            self._lease = FolderLease(settings, tenant, options.patience, exclusive=options.exclusive)
        except ModuleNotFoundError as error:
            message = f'a memory in a folder needs {error.name}: pip install ".[embedded]" in a checkout of mnemolog'
            raise Invalid(message) from error
        self._finalizer = weakref.finalize(self, self._lease.abandon)
        self._finalizer.atexit = False  # the folder itself is closed when the program ends

    def send(self, request: ClientRequest[Any]) -> HttpAnswer:
        """Run a request's use case and wait for the response."""
        return HttpAnswer(*self._lease.call(request.operation, request.encoded_arguments, request.key))

    async def asend(self, request: ClientRequest[Any]) -> HttpAnswer:
        """Run a request's use case and await the response."""
        return HttpAnswer(*await self._lease.acall(request.operation, request.encoded_arguments, request.key))

    def close(self) -> None:
        """Release the folder."""
        if self._finalizer.detach():
            self._lease.release()

    async def aclose(self) -> None:
        """Release the folder on another thread, as closing writes to disk."""
        await asyncio.to_thread(self.close)
