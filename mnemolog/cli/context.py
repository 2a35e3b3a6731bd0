"""`mnemolog context`: print the memories and earlier messages that fit a question, as text for a prompt."""

from __future__ import annotations

import argparse
import sys

from mnemolog.cli.memories import (
    add_owner_options,
    find_owner,
    open_existing,
    print_json,
    print_row,
    warn_of_missing,
)
from mnemolog.cli.terminal.options import parse_count
from mnemolog.domain.text_files import text_of
from mnemolog.runtime.settings.settings import Settings


def add_context(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog context`."""
    parser.add_argument("query", metavar="QUERY", help="the question; - reads standard input")
    parser.add_argument("--budget", type=parse_count, default=1_000, help="the most tokens (default 1000)")
    add_owner_options(parser)
    parser.set_defaults(run=run)


def run(settings: Settings, options: argparse.Namespace) -> int:
    """Print the context."""
    query = text_of(sys.stdin.buffer.read()) if options.query == "-" else options.query
    with open_existing(settings, options) as memory:
        context = memory.context(query, budget=options.budget, **find_owner(options))
    if options.json:
        print_json(context)
    else:
        for line in context.text.splitlines():
            print_row(line)
    warn_of_missing(context.missing)
    return 0
