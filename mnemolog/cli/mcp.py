"""`mnemolog mcp`: an agent's memory as MCP tools over standard input and output, for clients that start a program.

Clients that use HTTP find the same tools at a server's `/mcp`.
"""

from __future__ import annotations

import argparse
import asyncio
import logging

from mnemolog.cli.terminal.options import common
from mnemolog.client import AsyncMemory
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
    from mnemolog.gateway.mcp.tools import Connection, server

    url = options.to or (None if options.data else server_named().url)
    user = options.user or (None if url else _SOMEBODY)
    async with AsyncMemory(url, token=options.token) if url else AsyncMemory(settings.data) as memory:
        connection = Connection(memory, user, options.agent)
        await server(lambda _: connection).run_stdio_async()
