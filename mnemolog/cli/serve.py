"""`mnemolog serve`: run a server on a data folder, or a gateway on Kafka."""

from __future__ import annotations

import argparse

from mnemolog.cli.operator.deployment import serve
from mnemolog.cli.terminal.options import add_common_options, add_epilog, add_runtime_option
from mnemolog.settings.settings import Settings

_EPILOG = """\
On a terminal, the server prints a console link, and a new `program` token if the
data folder has none. Set `MNEMOLOG_FIRST_TOKEN=false` if the terminal is logged.
Only one server can run per folder.

On SIGTERM, in-flight requests have three seconds to finish before they fail
with a retryable 504. Chat proxy responses have 30 seconds. Killing the server
never loses acknowledged writes, but may lose the last few seconds of the usage
log.
"""


def add_serve(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog serve`."""
    add_common_options(parser)
    parser.add_argument("--host", help="the address to listen on (default 127.0.0.1)")
    parser.add_argument("--port", help="the port to listen on (default 8080; 0 picks a free one)")
    parser.add_argument(
        "--no-auth",
        action="store_const",
        const=True,
        help="accept requests without credentials; for local development only",
    )
    add_runtime_option(parser, "the server's runtime")
    add_epilog(parser, _EPILOG)
    parser.set_defaults(run=_run_serve)


def _run_serve(settings: Settings, options: argparse.Namespace) -> int:
    del options
    return serve(settings)
