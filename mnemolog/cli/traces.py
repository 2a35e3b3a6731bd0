"""The filters and the output that `outcomes tail` and `topics dead-letters` share."""

from __future__ import annotations

import argparse
import json
import sys

from mnemolog.domain.events.tracing import Trace
from mnemolog.domain.text.plurals import format_count


def add_filters(parser: argparse.ArgumentParser) -> None:
    """Add the options that filter records by tenant, source and event id."""
    parser.add_argument("--tenant", help="only the records of this tenant")
    parser.add_argument("--source", help="only the records of this sender: an event's source, or a write's actor")
    parser.add_argument("--id", help="only the event with this id, which is the `key` of a Publisher")


class TraceFilter:
    """Filters records by tenant, source and event id, using the options that `add_filters` defines."""

    def __init__(self, tenant: str | None = None, source: str | None = None, event_id: str | None = None) -> None:
        self._wanted = tenant, source, event_id
        self._untraced = 0

    def __bool__(self) -> bool:
        return any(value is not None for value in self._wanted)

    def admits(self, trace: Trace | None) -> bool:
        """Return whether to show a record. `trace` is None if the original record is no longer available."""
        if not self:
            return True
        is_match = trace is not None and trace.matches(*self._wanted)
        self._untraced += not is_match and (trace is None or trace.is_withheld)
        return is_match

    def report_untraced(self) -> None:
        """Report on standard error how many records the filter could not check.

        Otherwise, an empty result would look like proof that no such record exists.
        """
        if self._untraced:
            sys.stderr.write(
                f"mnemolog: left out {format_count(self._untraced, 'record')} whose sender and id are unknown, because"
                " the original record is no longer available or a user was erased\n"
            )
        self._untraced = 0


def describe_trace(trace: Trace | None) -> str:
    """Describe where a record came from, such as its source and event id, on one line."""
    if trace is None:
        return "(the record is no longer available)"

    # The values are quoted, so that none can be mistaken for another field.
    claims = [f"{name}={json.dumps(text, ensure_ascii=False)}" for name, text in trace.sender._asdict().items() if text]
    if trace.is_withheld:
        claims.append("(source and id are withheld, because a user was erased)")
    return " ".join(claims) or "(the record names no sender)"
