"""The warning that the audit commands print for `--agent`."""

from __future__ import annotations

import argparse
import sys


def warn_of_omitted_events(options: argparse.Namespace) -> None:
    """Warn that `--agent` leaves out events, because a session belongs to all of a user's agents."""
    if options.agent is not None:
        sys.stderr.write("--agent covers only memories and messages; omit it to see events, too\n")
