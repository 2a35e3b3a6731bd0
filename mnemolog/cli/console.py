"""`mnemolog console`: print a link to the console of a data folder. If no server runs there, be one meanwhile."""

from __future__ import annotations

import argparse
import asyncio
import sys
from dataclasses import replace

from mnemolog.cli.terminal.options import add_common_options, add_runtime_option
from mnemolog.runtime.console.links import Links, only_tenant
from mnemolog.runtime.data_folder import require_folder
from mnemolog.runtime.deployment import operator
from mnemolog.runtime.embedded.first_start import address
from mnemolog.runtime.embedded.tenants import DEFAULT, choose_tenant
from mnemolog.runtime.settings.settings import Settings


def add_console(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog console`."""
    add_common_options(parser)
    add_runtime_option(parser, "what the server runs on")
    parser.add_argument("--tenant", help="the tenant to show (default: the only tenant that has credentials)")
    parser.set_defaults(run=_run)


def _run(settings: Settings, options: argparse.Namespace) -> int:
    url = address(settings.data)
    if url is None and settings.runtime == "kafka":
        url = f"http://{settings.host}:{settings.port}"
    tenant = options.tenant or asyncio.run(_find_tenant(settings))

    def print_link(server: str) -> None:
        sys.stdout.write(f"{Links(settings.data).link(server, tenant)}\n")
        sys.stdout.flush()

    if url is not None:
        print_link(url)
        return 0
    from mnemolog.runtime.embedded.server import serve

    sys.stderr.write(f"No server runs on {require_folder(settings).path}, so the console runs here until Ctrl-C.\n")
    return serve(replace(settings, host="127.0.0.1", port=0, console="on", no_auth=False), print_link)


async def _find_tenant(settings: Settings) -> str:
    default = DEFAULT if settings.runtime == "kafka" else choose_tenant(require_folder(settings))
    async with operator(settings) as connection:
        return await only_tenant(connection.queries, default)
