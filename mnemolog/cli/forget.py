"""`mnemolog forget`: erase one thing about a person, with all its copies."""

from __future__ import annotations

import argparse
import shlex
import sys
from collections.abc import Iterator
from dataclasses import asdict

from mnemolog.cli.connection import add_connection_options
from mnemolog.cli.memories import find_owner, open_existing, parse_object, print_json, warn_of_default_user
from mnemolog.cli.terminal.tables import strip_controls
from mnemolog.cli.undo import CHOICES_ADVICE, add_choices, format_item, read_choices
from mnemolog.client import Erased, ErasurePlan, Invalid
from mnemolog.domain.text_files import text_of
from mnemolog.settings.settings import Settings


def add_forget(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog forget`."""
    parser.add_argument("--user", help="whose data it is (default: the token's user; `local` in a data folder)")
    parser.add_argument("--agent", help="look only at what this agent keeps")
    parser.add_argument("--about", metavar="ID", help="a memory or message, with its sources and echoes")
    parser.add_argument(
        "--containing", metavar="TEXT", help="all with this text; - reads standard input, which no shell history keeps"
    )
    parser.add_argument("--where", type=parse_object, metavar="JSON", help="all whose metadata meets this condition")
    add_choices(parser, "a possible echo to erase")
    parser.add_argument("--apply", action="store_true", help="erase for good; without this, only the plan is shown")
    add_connection_options(parser)
    parser.set_defaults(run=run)


def run(settings: Settings, options: argparse.Namespace) -> int:
    """Print the plan, and apply it if asked to."""
    _require_subject(options)
    choices = read_choices(options)
    containing = text_of(sys.stdin.buffer.read()).strip("\r\n") if options.containing == "-" else options.containing
    with open_existing(settings, options) as memory:
        plan = memory.plan_erasure(
            about=options.about, containing=containing, where=options.where, **find_owner(options)
        )
        erased = plan.apply(**choices) if options.apply else None
    document = asdict(plan)
    if erased is not None:
        # A terminal, or a script's log, must not keep what was just erased.
        for item in document["items"] + document["possible"]:
            del item["text"], item["conversation"], item["words"]
    if options.json:
        print_json({"applied": erased is not None, **document, **choices})
    else:
        sys.stdout.writelines(f"{strip_controls(line)}\n" for line in _format_plan(plan, erased))
    if not plan.items:
        warn_of_default_user(options)
    return 0


def _require_subject(options: argparse.Namespace) -> None:
    """Raise Invalid unless the options say what to forget. The service would name arguments, and no other command."""
    has_condition = options.containing is not None or options.where is not None
    if options.about is not None and has_condition:
        message = "--about cannot be combined with --containing or --where"
        raise Invalid(message)
    if options.about is None and not has_condition:
        person = "USER" if options.user is None else strip_controls(shlex.quote(options.user))
        message = (
            "say what to forget: --about ID, --containing TEXT or --where JSON.\n"
            f"For all data about a person, `mnemolog people erase {person} --dry-run` shows what would go."
            " Without --dry-run it erases at once."
        )
        raise Invalid(message)


def _format_plan(plan: ErasurePlan, erased: Erased | None) -> Iterator[str]:
    yield from (f"Warning: {warning}" for warning in plan.warnings)
    if not plan.items:
        yield "There is nothing to erase."
    elif erased is not None:
        yield f"Erased for good: memories {erased.memories}, messages {erased.messages}."
    else:
        for title, kind in (("Memories", "memory"), ("Messages", "message")):
            if lines := [format_item(item.reason, item) for item in plan.items if item.kind == kind]:
                yield from (f"{title}: {len(lines)}", *lines)
        if plan.possible:
            yield f"Possible echoes, which stay: {len(plan.possible)}"
            yield from (format_item("possible", item) for item in plan.possible)
        if plan.possible or any(item.reason == "echo" for item in plan.items):
            yield CHOICES_ADVICE
        advice = "A legal hold keeps all of this person's data." if plan.held else "To erase it for good, add: --apply"
        yield f"Nothing has changed yet. {advice}"
