"""`mnemolog worker`: run a worker on Kafka."""

from __future__ import annotations

import argparse

from mnemolog.cli.terminal.options import add_common_options
from mnemolog.settings.settings import Settings


def add_worker(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog worker`."""
    roles = ["router", "sequencer", "projector", "vectors", "retention", "extraction", "audit", "all"]
    parser.add_argument("role", choices=roles, help="what this process does")
    add_common_options(parser)
    parser.set_defaults(run=_run_worker)


def _run_worker(settings: Settings, options: argparse.Namespace) -> int:
    if options.role == "audit":
        from mnemolog.cli.audit.proof import work

        work(settings)
        return 0
    from mnemolog.cluster.worker import run

    run(settings, options.role)
    return 0
