"""`mnemolog console`: print a link to the server that runs on a data folder."""

from __future__ import annotations

import argparse
import asyncio
import sys

from mnemolog.cli.terminal.options import common, runtime
from mnemolog.domain.values.errors import Unavailable
from mnemolog.runtime.console.links import Links, only_tenant
from mnemolog.runtime.deployment import operator
from mnemolog.runtime.embedded.first_start import address
from mnemolog.runtime.settings.settings import Settings


def add_console(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog console`."""
    common(parser)
    runtime(parser, "what the server runs on")
    parser.add_argument("--tenant", help="the tenant to show (default: the only tenant that has credentials)")
    parser.set_defaults(run=_run)


def _run(settings: Settings, options: argparse.Namespace) -> int:
    url = address(settings.data)
    if url is None and settings.runtime == "kafka":
        url = f"http://{settings.host}:{settings.port}"
    if url is None:
        message = f"no server runs on {settings.data}; start one with `mnemolog serve`, or name its folder with --data"
        raise Unavailable(message)
    tenant = options.tenant or asyncio.run(_only(settings))
    sys.stdout.write(f"{Links(settings.data).link(url, tenant)}\n")
    return 0


async def _only(settings: Settings) -> str:
    async with operator(settings) as hand:
        return await only_tenant(hand.queries)
