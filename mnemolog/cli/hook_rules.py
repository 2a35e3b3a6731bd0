"""`mnemolog hooks rules`: list the rules of this project, or drop one."""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import closing
from pathlib import Path

from mnemolog.domain.values.errors import MnemologError
from mnemolog.hooks.caller import Caller
from mnemolog.hooks.command import TIMEOUT_SECONDS, add_hook_options
from mnemolog.hooks.places import locate_memory, read_token
from mnemolog.hooks.rules import Rules, explain_mismatch
from mnemolog.settings.projects import name_project
from mnemolog.settings.settings import Settings

_PATIENCE_SECONDS = 6 * TIMEOUT_SECONDS


def add_rules(parser: argparse.ArgumentParser) -> None:
    """Add the options. They are those of the hooks, so that the same ones lead to the same memory."""
    parser.add_argument("--drop", metavar="WORDS", help="drop the one rule that contains these words")
    add_hook_options(parser)
    parser.set_defaults(run=_run)


def _run(_: Settings, options: argparse.Namespace) -> int:
    memory = locate_memory(options.data, options.to)
    user = options.user or ("local" if isinstance(memory, Path) else None)
    deadline = time.monotonic() + (options.timeout or _PATIENCE_SECONDS)
    with closing(Caller(memory, options.tenant, deadline, read_token(options.token_file, memory))) as caller:
        rules = Rules(caller, user, options.agent or name_project(Path.cwd()))
        if options.drop is None:
            news = rules.describe()
        elif len(matches := rules.find(options.drop)) == 1:
            news = rules.drop(matches[0])
        else:
            raise MnemologError(explain_mismatch(matches))
    sys.stdout.write(f"{news[0].upper()}{news[1:]}\n")
    return 0
