"""`mnemolog serve`: run a server on a data folder, or a gateway on Kafka."""

from __future__ import annotations

import argparse

from mnemolog.cli.operator.deployment import serve
from mnemolog.cli.terminal.options import add_common_options, add_runtime_option
from mnemolog.settings.settings import Settings


def add_serve(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog serve`."""
    add_common_options(parser)
    parser.add_argument("--host", help="the address to listen on (default 127.0.0.1)")
    parser.add_argument("--port", help="the port to listen on (default 8080; 0 takes a free one)")
    parser.add_argument(
        "--no-auth",
        action="store_const",
        const=True,
        help="accept requests without credentials; for local development only",
    )
    add_runtime_option(parser, "what it runs on")
    parser.set_defaults(run=_run_serve)


def _run_serve(settings: Settings, options: argparse.Namespace) -> int:
    del options
    return serve(settings)
