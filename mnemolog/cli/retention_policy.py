"""`mnemolog retention show` and `set`: a tenant's retention policy, on a folder or a server."""

from __future__ import annotations

import argparse
import sys

from mnemolog.cli.connection import add_connection_options, find_server
from mnemolog.cli.memories import open_existing, print_json
from mnemolog.cli.terminal.options import Subcommands, add_subcommand
from mnemolog.client import RetentionPolicy, RetentionPreview
from mnemolog.runtime.settings.settings import BadConfiguration, Settings

_CATEGORIES = {"memory_days": "memories", "message_days": "messages", "usage_log_days": "usage records"}
_FOREVER = "forever"


def add_policy_verbs(group: Subcommands) -> None:
    """Add `show` and `set`."""
    show = add_subcommand(group, "show", "show for how many days a tenant's data is kept")
    add_connection_options(show)
    show.set_defaults(run=_show_policy)
    change = add_subcommand(group, "set", "set for how many days a tenant's data is kept; the next sweep applies it")
    for name, category in _CATEGORIES.items():
        change.add_argument(
            f"--{name.replace('_', '-')}",
            type=_parse_days,
            default=argparse.SUPPRESS,
            metavar="DAYS",
            help=f"keep {category} this long, or `{_FOREVER}` (default: as it is set)",
        )
    change.add_argument("--dry-run", action="store_true", help="only count what this policy would delete now")
    add_connection_options(change)
    change.set_defaults(run=_set_policy)


def _show_policy(settings: Settings, options: argparse.Namespace) -> int:
    _refuse_kafka(settings, options)
    with open_existing(settings, options) as memory:
        _print_policy(memory.retention(), as_json=options.json)
    return 0


def _set_policy(settings: Settings, options: argparse.Namespace) -> int:
    days = {name: getattr(options, name) for name in _CATEGORIES if hasattr(options, name)}
    if not days and not options.dry_run:
        message = "give --memory-days, --message-days or --usage-log-days"
        raise BadConfiguration(message)
    _refuse_kafka(settings, options)
    with open_existing(settings, options) as memory:
        if options.dry_run:
            _print_preview(memory.preview_retention(**days), as_json=options.json)
        else:
            _print_policy(memory.set_retention(**days), as_json=options.json)
    return 0


def _refuse_kafka(settings: Settings, options: argparse.Namespace) -> None:
    """Without a server's URL the command would set the policy of some folder, and not that of the cluster."""
    if settings.runtime == "kafka" and not find_server(options):
        message = "on Kafka, name a gateway with --to, and give --token"
        raise BadConfiguration(message)


def _parse_days(text: str) -> int | None:
    if text == _FOREVER:
        return None
    if not text.isdecimal():
        message = f"must be a whole number of days, or `{_FOREVER}`"
        raise argparse.ArgumentTypeError(message)
    return int(text)


def _print_policy(policy: RetentionPolicy, *, as_json: bool) -> None:
    if as_json:
        print_json(policy)
        return
    for name, category in _CATEGORIES.items():
        days = getattr(policy, name)
        period = "for ever" if days is None else "for 1 day" if days == 1 else f"for {days} days"
        sys.stdout.write(f"{category} are kept {period}\n")


def _print_preview(preview: RetentionPreview, *, as_json: bool) -> None:
    if as_json:
        print_json(preview)
        return
    counts = {"memories": preview.memories, "messages": preview.messages, "usage records": preview.usage_logs}
    sys.stdout.writelines(f"{count} {category} would be deleted\n" for category, count in counts.items())
    if preview.held:
        sys.stdout.write(f"{preview.held} more are kept by a legal hold\n")
