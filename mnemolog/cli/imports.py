"""`mnemolog import`: import chats and memories from other products.

A newer version of the same export can be imported again: messages that exist already are skipped, and memories are
recognised by their ids in the export.
"""

from __future__ import annotations

import argparse
import json
import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import asdict
from pathlib import Path

from mnemolog.cli.terminal.options import as_json, common
from mnemolog.client import Memory
from mnemolog.client.bringing import AGENT, ImportReport, bring, read
from mnemolog.domain.values.errors import Malformed
from mnemolog.runtime.settings.environment import server_named
from mnemolog.runtime.settings.settings import Settings


def add_import(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog import`."""
    parser.add_argument("file", type=Path, metavar="FILE", help="an export of ChatGPT, Claude, Mem0, or JSON messages")
    parser.add_argument("--user", help="the user in this export; only needed if it does not name one")
    parser.add_argument("--agent", help=f"the agent that gets the data (default {AGENT})")
    parser.add_argument("--to", metavar="URL", help="a server (default MNEMOLOG_URL, else the data folder)")
    parser.add_argument("--token", help="an API token for it (default MNEMOLOG_TOKEN)")
    parser.add_argument("--dry-run", action="store_true", help="show what would be added, without writing it")
    common(parser)
    as_json(parser)
    parser.set_defaults(run=run)


def run(settings: Settings, options: argparse.Namespace) -> int:
    """Import a file, or show what would be added."""
    export = read(options.file)
    if not options.user and (export.talks or not all(known.user for known in export.memories)):
        message = "say who the user in this file is, with --user"
        raise Malformed(message)
    url = options.to or (None if options.data else server_named().url)
    untouched = options.dry_run and not url and not (settings.data / "mnemolog.db").exists()
    with _quietly(), nullcontext() if untouched else _opened(url, settings, options.token) as memory:
        report = bring(memory, export, user=options.user, agent=options.agent, write=not options.dry_run)
    _print(report, options)
    return 0


@contextmanager
def _quietly() -> Iterator[None]:
    """Hide log messages that are meant for a server's operator."""
    logger = logging.getLogger("mnemolog")
    before = logger.level
    logger.setLevel(max(logging.WARNING, before))
    try:
        yield
    finally:
        logger.setLevel(before)


def _opened(url: str | None, settings: Settings, token: str | None) -> Memory:
    return Memory(url, token=token) if url else Memory(settings.data)


def _print(report: ImportReport, options: argparse.Namespace) -> None:
    if options.json:
        sys.stdout.write(json.dumps(asdict(report)) + "\n")
        return
    done = "would be added" if options.dry_run else "added"
    found = []
    if report.conversations or not report.memories:
        talks, messages = _several(report.conversations, "conversation"), _several(report.messages, "message")
        found.append(f"{talks} with {messages}: {report.new_messages} {done}")
    if report.memories:
        found.append(f"{_several(report.memories, 'memory')}: {report.new_memories} {done}")
    if report.skipped:
        found.append(f"left out, without a text or a role: {report.skipped}")
    sys.stdout.write("\n".join(found) + "\n")


def _several(count: int, noun: str) -> str:
    return f"{count:,} {noun if count == 1 else noun.removesuffix('y') + 'ies' if noun.endswith('y') else noun + 's'}"
