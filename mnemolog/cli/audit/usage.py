"""`mnemolog audit usage`: show who read which data, when and how often."""

from __future__ import annotations

import argparse
import json
import sys

from mnemolog.cli.operator.audits import open_audit
from mnemolog.cli.terminal.moments import format_limit, instant
from mnemolog.cli.terminal.tables import escape_controls
from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.schema import Json
from mnemolog.service.audit.models import UsageQuery
from mnemolog.service.models import parse_request
from mnemolog.settings.settings import BadConfiguration, Settings


async def show_usage(settings: Settings, options: argparse.Namespace) -> int:
    """Print the newest matching records, oldest first, or return 1 if there are none."""
    query = _parse_query(options)
    async with open_audit(settings, options.tenant) as (audit, ctx):
        usage = await audit.usage(ctx, query)

    for record in usage.records:
        text = json.dumps(record, ensure_ascii=False) if options.json else _format_record(record)
        sys.stdout.writelines(f"{escape_controls(line)}\n" for line in text.split("\n"))

    if (omitted_count := usage.total - len(usage.records)) > 0:
        sys.stderr.write(f"{format_count(omitted_count, 'older record')} not shown; see --limit\n")
    if not usage.records:
        sys.stderr.write("no matching reads are recorded\n")
        if settings.runtime == "embedded":
            sys.stderr.write(
                "(a program that opens the folder itself records its reads only if MNEMOLOG_USAGE is set)\n"
            )
        return 1
    return 0


def _parse_query(options: argparse.Namespace) -> UsageQuery:
    arguments = {
        "stream": options.stream,
        "agent": options.agent,
        "user": options.user,
        "actor": options.actor,
        "since": None if options.since is None else format_limit(instant("--since", options.since)),
        "before": None if (end := _parse_period_end(options)) is None else format_limit(end),
    }
    query = parse_request(UsageQuery, arguments)
    if options.limit is None:
        return query
    if options.limit < 1:
        message = f"--limit must be 1 or more, not {options.limit}"
        raise BadConfiguration(message)
    # Bypass validation, because the upper limit only exists to protect servers.
    return query.model_copy(update={"limit": options.limit})


def _parse_period_end(options: argparse.Namespace) -> int | None:
    if options.until is not None:
        return instant("--until", options.until, until=True) + 1
    return None if options.before is None else instant("--before", options.before)


def _format_record(record: Json) -> str:
    scope = record["scope"]
    parts = [("agent", scope.get("agent")), ("user", scope.get("invoker")), ("", scope.get("stream"))]
    scope_text = " ".join(f"{name} {text}".strip() for name, text in parts if text is not None) or "the whole tenant"

    # Show whole seconds, and only the last call's time of day: 2026-12-18T14:30:05Z … 14:30:59Z
    times = record["first"][:19] + "Z" + ("" if record["calls"] == 1 else f" … {record['last'][11:19]}Z")
    query_lines = "".join(f"\n  {query}" for query in record.get("queries", ()))
    counts = f"{format_count(record['calls'], 'call')}, {record['found']} found"
    return f"{times}  {record['tenant']}  {record['actor']}  {record['action']} of {scope_text}: {counts}{query_lines}"
