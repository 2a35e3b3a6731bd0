"""`mnemolog index`: finish the indexing, so that all texts can be searched by meaning."""

from __future__ import annotations

import argparse
import sys
from contextlib import ExitStack
from functools import partial
from importlib.util import find_spec

from mnemolog.cli.connection import add_connection_options
from mnemolog.cli.memories import open_existing, print_json
from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.settings.settings import Settings


def add_index(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog index`."""
    parser.add_argument("--user", help="whose texts to index (default: everybody's)")
    parser.add_argument("--agent", default="assistant", help="the agent that keeps them (default assistant)")
    add_connection_options(parser)
    parser.set_defaults(run=run)


def run(settings: Settings, options: argparse.Namespace) -> int:
    """Index each person in turn. Progress survives an interruption."""
    indexed = 0
    with ExitStack() as stack:
        memory = stack.enter_context(open_existing(settings, options))
        show = start_bar(stack)
        users = [person.user for person in memory.people()] if options.user is None else [options.user]
        for number, user in enumerate(users, 1):
            indexed += memory.wait_indexed(user=user, agent=options.agent, on_progress=partial(show_texts, show))
            if len(users) > 1:
                show("people", number, len(users))
    if options.json:
        print_json({"indexed": indexed})
    else:
        sys.stdout.write(f"texts that can be searched by meaning: {indexed:,}\n")
    return 0


def show_texts(show: OnProgress, done: int, total: int) -> None:
    """Show how many texts of a person are embedded, unless all are."""
    if done < total:
        show("embedding texts", done, total)


def start_bar(stack: ExitStack) -> OnProgress:
    """Return the function that updates a progress bar, which lasts as long as `stack`."""
    if find_spec("rich") is None:  # A client of a server needs no extra.
        return ignore_progress
    from mnemolog.process.progress_bar import ProgressBar

    return stack.enter_context(ProgressBar()).update
