"""A minimal keep-alive HTTP client, so that client overhead does not affect the results."""

from __future__ import annotations

import asyncio
import json
from typing import Any, Self
from urllib.parse import urlsplit

_MOST = 64 << 20


class ResponseError(Exception):
    """The response was not successful."""


class Connection:
    """One agent's connection, opened on the first request and reopened if lost."""

    def __init__(self, url: str, headers: dict[str, str]) -> None:
        parts = urlsplit(url)
        self._host, self._port = parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
        self._secure = parts.scheme == "https"
        lines = {"Host": parts.netloc, "Content-Type": "application/json", **headers}
        self._lines = "".join(f"{name}: {value}\r\n" for name, value in lines.items())
        self._open: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def __aenter__(self) -> Self:
        """Return the connection, which opens lazily."""
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close the connection."""
        if self._open is not None:
            self._open[1].close()
            self._open = None

    async def ask(self, method: str, path: str, body: Any = None, **more: str) -> Any:
        """Send a request and return the response's JSON. Raises ResponseError on failure."""
        if self._open is None:
            self._open = await asyncio.open_connection(self._host, self._port, ssl=self._secure or None, limit=_MOST)
        reader, writer = self._open
        raw = b"" if body is None else json.dumps(body).encode()
        extra = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in more.items())
        head = f"{method} {path} HTTP/1.1\r\n{self._lines}{extra}Content-Length: {len(raw)}\r\n\r\n"
        try:
            writer.write(head.encode() + raw)
            await writer.drain()
            status, text = await _answer(reader)
        except BaseException:
            writer.close()
            self._open = None
            raise
        if not 200 <= status < 300:  # noqa: PLR2004 -- the 2xx range
            message = f"{method} {path.partition('?')[0]}: {status} {text[:200].decode(errors='replace')}"
            raise ResponseError(message)
        return json.loads(text) if text else None


async def _answer(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    head = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in head[1:])}
    return int(head[0].split()[1]), await reader.readexactly(int(headers.get("content-length", "0")))
