"""A hash-chained report of each night's deletions, stored as one line per night.

The report contains counts, tenant names and the event types that rules name, but no personal data. Changing or
removing a line breaks the chain, and `mnemolog retention report` shows where. Anyone with write access could replace
the whole file, so keep a copy elsewhere.
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from mnemolog.domain.text.plurals import make_singular
from mnemolog.domain.values.times import to_text
from mnemolog.workers.retention.sweeper import RetentionReport

NIGHTS = "retention-nights.jsonl"
_FIRST_HASH = "0" * 64


class NightlyReport:
    """Appends to the report file. Does nothing if there is no path."""

    def __init__(self, path: Path | None) -> None:
        self._path = path

    def add(self, night: int, now: int, report: RetentionReport) -> None:
        """Append the line for the sweep of `night`, which ended at `now` (both in µs). Raises OSError."""
        if self._path is None:
            return

        lines = self._path.read_bytes().splitlines() if self._path.exists() else []
        entry = {
            "night": to_text(night),
            "ended": to_text(now),
            "deleted": [_add_types(row, report) for row in _make_rows(report.done)],
            "kept": _make_rows(report.refused),
            "before": _hash(lines[-1]) if lines else _FIRST_HASH,
        }
        line = json.dumps(entry).encode() + b"\n"

        with self._path.open("ab", buffering=0) as file:
            size = file.tell()
            # The disk is full. Remove the partial line, which would look like tampering.
            if file.write(line) < len(line):
                file.truncate(size)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(self._path))


def _make_rows(counts: dict[tuple[str, str], int]) -> list[dict[str, Any]]:
    return [
        {"tenant": tenant, "category": category, "count": count} for (tenant, category), count in sorted(counts.items())
    ]


def _add_types(row: dict[str, Any], report: RetentionReport) -> dict[str, Any]:
    """Add the number of deleted events for each retention rule to a report row. Other rows are returned unchanged."""
    types = {name: count for (tenant, name), count in sorted(report.by_rule.items()) if tenant == row["tenant"]}
    return row | {"types": types} if types and row["category"] == "events" else row


def _format_counts(rows: Iterable[dict[str, Any]]) -> str:
    return ", ".join(map(_format_count, rows))


def _format_count(row: dict[str, Any]) -> str:
    noun = make_singular(row["category"]) if row["count"] == 1 else row["category"]
    types = ", ".join(f"{count} of type {name!r}" for name, count in row.get("types", {}).items())
    return f"{row['count']} {noun} of {row['tenant']}" + (f" ({types})" if types else "")


def _hash(line: bytes) -> str:
    return hashlib.sha256(line).hexdigest()


def report_nights(path: Path, *, as_json: bool) -> int:
    """Print what was deleted each night and return 1 if the chain is broken or there is no report."""
    previous_hash = _FIRST_HASH
    broken = has_kept = False
    lines = path.read_bytes().splitlines() if path.exists() else []
    for line in lines:
        try:
            entry = json.loads(line)
            is_linked = entry["before"] == previous_hash
        except (ValueError, KeyError, TypeError):
            entry = {}
            is_linked = False

        if not is_linked:
            sys.stderr.write("the report was changed here: a night is missing or was edited\n")
            broken = True
        previous_hash = _hash(line)

        if as_json:
            sys.stdout.write(json.dumps(entry) + "\n")
        elif entry:
            deleted = _format_counts(entry.get("deleted", ()))
            not_deleted = _format_counts(entry.get("kept", ()))
            summary = deleted or ("nothing" if not_deleted else "nothing was due")
            if not_deleted:
                summary += f"; not deleted: {not_deleted}"
                has_kept = True
            sys.stdout.write(f"{entry.get('night', '?')[:16]}  {summary}\n")

    if has_kept:
        sys.stderr.write(
            "what was not deleted was under a legal hold, or else already gone or no longer due; "
            "`mnemolog retention sweep --dry-run` counts what holds keep now\n"
        )
    if not lines:
        sys.stderr.write("no nightly sweep has run yet\n")
    return int(broken or not lines)
