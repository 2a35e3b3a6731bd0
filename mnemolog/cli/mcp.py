"""`mnemolog mcp`: an agent's memory as MCP tools over standard input and output, for clients that start a program.

Clients that use HTTP find the same tools at a server's `/mcp`.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from mnemolog.cli.terminal.options import common
from mnemolog.client import AsyncMemory
from mnemolog.client.requests import ClientRequest
from mnemolog.domain.values.errors import MnemologError
from mnemolog.runtime.settings.environment import server_named
from mnemolog.runtime.settings.settings import Settings

_AGENT, _SOMEBODY = "assistant", "local"


def add_mcp(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog mcp`."""
    parser.add_argument("--user", help="whose memory it is (default: the token's user; `local` in a data folder)")
    parser.add_argument("--agent", default=_AGENT, help=f"the agent that keeps the memory (default {_AGENT})")
    parser.add_argument("--to", metavar="URL", help="a server (default MNEMOLOG_URL, else the data folder)")
    parser.add_argument("--token", help="an API token for it (default MNEMOLOG_TOKEN)")
    common(parser)
    parser.set_defaults(run=run)


def run(settings: Settings, options: argparse.Namespace) -> int:
    """Answer requests on standard input until it ends."""
    logging.getLogger("mnemolog").setLevel(logging.WARNING)  # clients show what is written to standard error
    asyncio.run(_served(settings, options))
    return 0


async def _served(settings: Settings, options: argparse.Namespace) -> None:
    from mnemolog.gateway.mcp.tools import Asker, server

    url = options.to or (None if options.data else server_named().url)
    user = options.user or (None if url else _SOMEBODY)
    async with AsyncMemory(url, token=options.token) if url else AsyncMemory(settings.data) as memory:
        asker = Asker(_Asking(memory), user, options.agent)
        await server(lambda _: asker).run_stdio_async()


class _Asking:
    """Sends requests to the native routes of a folder or server."""

    def __init__(self, memory: AsyncMemory) -> None:
        """`memory` is the client to use."""
        self._ask = memory._ask  # noqa: SLF001 -- the same requests, but with plain JSON answers

    async def __call__(
        self,
        method: str,
        path: str,
        body: Mapping[str, Any] | None = None,
        *,
        id: str = "",  # noqa: A002 -- what the path calls it
        query: Mapping[str, Any] | None = None,
    ) -> Any:
        """Return the JSON of the response. Raises ToolError."""
        from mcp.server.mcpserver.exceptions import ToolError

        where = path.format(id=quote(id, safe=""))
        request: ClientRequest[Any] = ClientRequest(
            method, where, lambda said: said, None if body is None else dict(body), query or {}
        )
        try:
            return await self._ask(request)
        except MnemologError as error:
            raise ToolError(str(error)) from None
