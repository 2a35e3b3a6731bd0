"""`mnemolog retention`: apply the policies, and list what is hidden or may still contain erased data."""

from __future__ import annotations

import argparse
import asyncio
import json
import secrets
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from mnemolog.audit.proof.erasure_receipt import find_uncleaned
from mnemolog.cli.terminal.moments import instant
from mnemolog.cli.terminal.options import add_subcommand, add_verbs, bind_command
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.runtime.deployment import deployment, open_audit_log, operator
from mnemolog.runtime.operator import CommandRejected, Operator
from mnemolog.runtime.process.clock import now
from mnemolog.runtime.process.progress_bar import ProgressBar
from mnemolog.runtime.retention import remains
from mnemolog.runtime.retention.nights import NIGHTS, report_nights
from mnemolog.runtime.retention.people import PeopleUpkeep
from mnemolog.runtime.retention.remains import NotPurged
from mnemolog.runtime.settings.settings import Settings
from mnemolog.workers.retention.sweeper import Retention, RetentionReport

_WORDS = {
    remains.VECTORS: "index whose own log may contain erased vectors; the server removes them when it is idle",
    remains.REDIS: "server whose files may contain deleted rows until it rewrites them",
    "facts": "erased values that Kafka's cleaner has not removed yet",
    "commands": "commands, which contain their data, even if it was erased, until the topic's retention deletes them",
}


async def status(held: Operator, settings: Settings, *, scan: bool, as_json: bool) -> int:
    """Print what is hidden but not erased, then the places that may contain erased data; return the exit code.

    With `scan`, also search the log's files, which reads the whole topic of facts twice.
    """
    rows = await _summarize_hidden(held)
    places = [*await deployment(settings).find_unpurged()]
    if scan:
        places += await _scan_topics(settings)
    rows += [_make_row(None, one.place, one.amount, one.since) for one in places if one.amount]
    if as_json:
        sys.stdout.write(json.dumps(rows, indent=2) + "\n")
        return 0
    if not any(row["tenant"] for row in rows):
        sys.stdout.write("nothing is hidden and waits for erasure\n")
    for row in rows:
        since = f", the oldest since {row['since']}" if row["since"] else ""
        if row["tenant"]:
            sys.stdout.write(f"{row['tenant']}: {row['count']} {row['kind']}, the oldest hidden since {row['since']}\n")
        else:
            sys.stdout.write(f"{row['kind']}: {row['count']} {_WORDS[row['kind']]}{since}\n")
    return 0


async def _summarize_hidden(held: Operator) -> list[dict[str, Any]]:
    """Return the number and age of hidden things, by tenant and kind."""
    oldest: dict[tuple[str, str], int] = {}
    counts: dict[tuple[str, str], int] = defaultdict(int)
    for hidden in await held.due.all_hidden():
        at = hidden.tenant, hidden.kind
        counts[at] += 1
        oldest[at] = min(oldest.get(at, hidden.since), hidden.since)
    return [_make_row(tenant, kind, count, oldest[tenant, kind]) for (tenant, kind), count in sorted(counts.items())]


def _make_row(tenant: str | None, kind: str, count: int, since: int | None) -> dict[str, Any]:
    return {
        "tenant": tenant,
        "kind": kind,
        "count": count,
        "since": None if since is None else to_text(since),
        "seconds": None if since is None else (now() - since) // SECOND,
    }


async def _scan_topics(settings: Settings) -> Sequence[NotPurged]:
    async with open_audit_log(settings) as here:
        with ProgressBar() as bar:
            facts = [await find_uncleaned(here.log, partition, bar.update) for partition in range(here.partitions)]
        kept, oldest = 0, []
        for partition in range(here.partitions):
            first, following = await here.log.bounds(partition)
            kept += following - first
            oldest += [command.time for command in await here.log.commands(partition, first, 1)]
    values = sum(one.values for one in facts)
    since = min((one.since for one in facts if one.since is not None), default=None)
    return [NotPurged("facts", values, since), NotPurged("commands", kept, min(oldest, default=None))]


Counts = Mapping[tuple[str, str], int]


async def retention(settings: Settings, options: argparse.Namespace) -> int:
    """Run `sweep`, `report` or `status`; return the exit code."""
    async with operator(settings) as held:
        if options.verb == "report":
            return report_nights(settings.data / NIGHTS, as_json=options.json)
        if options.verb == "status":
            return await status(held, settings, scan=options.log, as_json=options.json)
        as_of = now() if options.as_of is None else instant("--as-of", options.as_of, until=True)
        if as_of > now() and not options.dry_run:
            message = "--as-of lies in the future: nothing can be deleted before its time; add --dry-run to count"
            raise CommandRejected(message)
        with ProgressBar() as bar:
            done: dict[str, int] = defaultdict(int)

            def tell(tenant: str, category: str, count: int) -> None:
                done[f"{tenant} {category}"] += count
                bar.update(f"{tenant} {category}", done[f"{tenant} {category}"], 0)

            worker = Retention(
                held.due,
                held.propose,
                settings.rules(),
                secrets.token_bytes,
                usage=held.usage,
                rate=float(settings.retention_rate),
                reported=tell,
            )
            if options.dry_run:
                counts: Counts = await worker.preview(as_of, options.tenant)
                report = RetentionReport()
            else:
                await PeopleUpkeep(held.propose, held.store, held.due.partitions).extend_holds()
                report = await worker.sweep(as_of, options.tenant)
                counts = report.done
        _print_counts(counts, report.refused, as_of, dry=options.dry_run, as_json=options.json)
    return 0


def _print_counts(counts: Counts, refused: Counts, as_of: int, *, dry: bool, as_json: bool) -> None:
    word = "would be deleted" if dry else "deleted"
    if as_json:
        rows = [{"tenant": t, "category": c, "count": n} for (t, c), n in sorted(counts.items())]
        late = [{"tenant": t, "category": c, "count": n} for (t, c), n in sorted(refused.items())]
        body = {"as_of": to_text(as_of), "dry_run": dry, "records": rows, "refused": late}
        sys.stdout.write(json.dumps(body, indent=2) + "\n")
        return
    for (tenant, category), count in sorted(counts.items()):
        sys.stdout.write(f"{tenant}: {count} {category} {word}\n")
    for (tenant, category), count in sorted(refused.items()):
        sys.stdout.write(f"{tenant}: {count} {category} were held, already gone, or not due\n")
    if not counts and not refused:
        sys.stdout.write("no tenant's policy asks for anything to be deleted\n" if dry else "nothing was due\n")


def add_retention(parser: argparse.ArgumentParser) -> None:
    """Add the verbs of `mnemolog retention`."""
    group = add_verbs(parser)
    sweep = add_subcommand(
        group, "sweep", "delete now what has expired under the policies; the server does so every night"
    )
    sweep.add_argument("--as-of", metavar="T", help="sweep as of this time; a day is all of it (default: now)")
    sweep.add_argument("--tenant", help="one tenant only")
    sweep.add_argument("--dry-run", action="store_true", help="only count what would be deleted")
    status = add_subcommand(
        group, "status", "show what is hidden but not erased, and what may still contain erased data"
    )
    status.add_argument("--log", action="store_true", help="also search the log for erased values")
    report = add_subcommand(group, "report", "show what was deleted each night, and whether the report was altered")
    for command, verb in ((sweep, "sweep"), (status, "status"), (report, "report")):
        bind_command(command, _run_retention, verb=verb)


def _run_retention(settings: Settings, options: argparse.Namespace) -> int:

    return asyncio.run(retention(settings, options))
