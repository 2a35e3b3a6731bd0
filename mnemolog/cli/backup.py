"""`mnemolog backup`: copy a data folder, also while its server runs."""

from __future__ import annotations

import argparse
import asyncio
import sys
from pathlib import Path

from mnemolog.cli.operator.reads import record_reads
from mnemolog.cli.terminal.options import add_common_options
from mnemolog.folder.backup import create_backup
from mnemolog.settings.settings import Settings


def add_backup(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog backup`."""
    parser.add_argument("to", metavar="TO", type=Path, help="a new folder, or a new file that ends with .tar")
    add_common_options(parser)
    parser.set_defaults(run=backup)


def backup(settings: Settings, options: argparse.Namespace) -> int:
    """Copy a data folder; return the exit code."""
    target = options.to
    manifest, erasures = create_backup(settings, target, lambda: asyncio.run(record_reads(settings, None)))
    sys.stdout.write(
        f"{manifest.facts:,} facts as of {manifest.created} in {target}, with a list of {erasures:,} erasures\n"
    )
    return 0
