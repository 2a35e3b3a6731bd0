"""Buffer the usage log's read counts in memory, so that no read waits for a write.

1. There is one record per hour, tenant, actor, action and scope. It is rewritten when its counts grow.
2. Another task flushes the changed records every few seconds. A failed write is retried with the next flush.
3. Memory is bounded: written records are evicted, oldest first. If all records are unwritten, new reads are dropped,
   and the drops are counted.
4. The last use of each credential is written at most once a minute, and when the process stops.
5. Empty reads of a recently erased person are counted without the name or query, so that checking an erasure does not
   store the name again.
6. A gateway that is not notified of erasures never writes a query twice, since the second write could restore a query
   that was erased in between.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, replace
from itertools import islice

from mnemolog.domain.ports.usage import (
    HOUR,
    Action,
    LastUse,
    UsageFilter,
    UsageRecord,
    UsageScope,
    drop_queries,
    slot_of_scope,
)
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.times import SECOND

_MAX_RECORDS = 10_000
_MAX_QUERIES = 20
_EVICTION_CANDIDATES = 16
"""How many of the oldest records are checked for eviction."""
_MINUTE = 60 * SECOND
_Series = tuple[str, str, Action, UsageScope]
"""The tenant, actor, action and scope whose reads are counted together."""


@dataclass(slots=True)
class _OpenRecord:
    """A record that is still counting reads."""

    record: UsageRecord
    calls: int = 0
    found: int = 0
    last: int = 0
    queries: tuple[str, ...] = ()

    def snapshot(self) -> UsageRecord:
        return replace(self.record, last=self.last, calls=self.calls, found=self.found, queries=self.queries)


class Recorder:
    """The counts of one gateway. Its methods are thread-safe, and `record_read` never waits for storage.

    Hold `writing` while you write the records from `take`, so that `forget` cannot run in between.
    """

    def __init__(
        self,
        clock: Callable[[], int],
        entropy: Callable[[int], bytes],
        *,
        counts: bool = True,
        queries: bool = False,
        most: int = _MAX_RECORDS,
        told_of_erasures: bool = True,
    ) -> None:
        """Create a recorder that buffers up to `most` records. `clock` returns µs, and `entropy` returns random bytes.

        If `queries` is true, query texts are stored too. If `counts` and `queries` are both false, a read is only
        recorded if it specifies its own mode.
        """
        self.writing = threading.Lock()
        self.recorded = 0
        self.dropped = 0
        self._clock = clock
        self._entropy = entropy
        self._mode = "counts" if counts else "off"
        if queries:
            self._mode = "queries"
        self._max_records = most
        self._told_of_erasures = told_of_erasures
        """This is false if other processes can erase data without calling `forget`."""
        # The open record for each series, oldest first.
        self._rolling: dict[_Series, _OpenRecord] = {}
        # The series whose records have changed since the last `take`.
        self._changed: set[_Series] = set()
        # The result of the last `take`, until it is marked as written or put back.
        self._being_written: dict[_Series, _OpenRecord] = {}
        self._erased: dict[int, None] = {}
        """Hashes of the most recently erased people, oldest first."""
        self._last_uses: dict[tuple[str, str], int] = {}
        self._uses_written: dict[tuple[str, str], int] = {}
        self._lock = threading.Lock()

    def record_read(
        self,
        tenant: str,
        actor: str,
        action: Action,
        scope: UsageScope,
        result_count: int,
        query: str | None = None,
        *,
        mode: str | None = None,
    ) -> None:
        """Count a read and its results. `mode` (counts, queries or off) overrides the recorder's mode.

        If there is no room for a new record, the read is only counted as dropped.
        """
        mode = mode or self._mode
        if mode == "off":
            return

        # The caller may be verifying an erasure, so do not store the name again (rule 5).
        if not result_count and hash((tenant, scope.invoker)) in self._erased:
            scope = UsageScope()
            query = None
        now = self._clock()
        series = (tenant, actor, action, scope)
        with self._lock:
            open_record = self._rolling.get(series)
            if open_record is None or open_record.record.first // HOUR != now // HOUR:
                open_record = self._start_record(series, now)
                if open_record is None:
                    self.dropped += 1
                    return

            self.recorded += 1
            open_record.calls += 1
            open_record.found += result_count
            open_record.last = max(now, open_record.last)
            if mode == "queries" and query is not None and query not in open_record.queries:
                open_record.queries = (*open_record.queries, query)[-_MAX_QUERIES:]
            self._changed.add(series)

    def take(self) -> Sequence[UsageRecord]:
        """Return the changed records. Call `mark_written` or `put_back` before the next `take`."""
        with self._lock:
            # Close records that contain queries, so that the same queries are never written twice (rule 6).
            if not self._told_of_erasures:
                for series in [series for series in self._changed if self._rolling[series].queries]:
                    self._close_record(series)
            self._being_written = {series: self._rolling[series] for series in self._changed}
            self._changed = set()
            return [open_record.snapshot() for open_record in self._being_written.values()]

    def mark_written(self) -> None:
        """Confirm the last `take`, and evict the written records of past hours."""
        with self._lock:
            self._being_written = {}
            hour = self._clock() // HOUR
            expired_series = [
                series for series, open_record in self._rolling.items() if open_record.record.first // HOUR != hour
            ]
            for series in expired_series:
                if series not in self._changed:
                    del self._rolling[series]

    def put_back(self) -> None:
        """Requeue the records of the last `take` after a failed write, even if their hour is over."""
        with self._lock:
            for series, open_record in self._being_written.items():
                if self._rolling.setdefault(series, open_record) is open_record:
                    self._changed.add(series)
                else:  # A record for the next hour has replaced this one, so its reads are dropped.
                    self.dropped += open_record.calls
            self._being_written = {}

    def forget(self, usage_filter: UsageFilter) -> None:
        """Drop records that are about to be deleted, so that they are not written again.

        If the filter sets `queries_in`, only the records' queries are dropped.
        """
        if usage_filter.queries_in is not None:
            self.forget_queries(usage_filter)
            return
        with self.writing, self._lock:
            self._forget_records(usage_filter)

    def forget_queries(
        self, usage_filter: UsageFilter, drop: Callable[[UsageRecord], UsageRecord] = drop_queries
    ) -> None:
        """Apply `drop` to the matching usage records to remove their search queries. The counts are kept."""
        with self.writing, self._lock:
            for series, open_record in list(self._rolling.items()):
                if open_record.queries and usage_filter.fits(open_record.snapshot()):
                    open_record.queries = drop(open_record.snapshot()).queries
                    self._close_record(series)

    def _forget_records(self, usage_filter: UsageFilter) -> None:
        is_whole_user = usage_filter.invoker is not None and usage_filter.agent is None
        if is_whole_user:
            # Only a hash is kept, so that the erased name does not stay in memory.
            self._erased[hash((usage_filter.tenant, usage_filter.invoker))] = None
            if len(self._erased) > self._max_records:
                oldest = next(iter(self._erased))
                del self._erased[oldest]

        matching = [series for series, open_record in self._rolling.items() if usage_filter.fits(open_record.record)]
        for series in matching:
            del self._rolling[series]
            self._changed.discard(series)

    def anonymize(self, tenant: str, spared_users: Container[str | None]) -> None:
        """Remove the scopes and queries from a tenant's records, except for records about `spared_users`."""
        with self.writing, self._lock:
            affected = [
                (series_tenant, actor, action, scope)
                for series_tenant, actor, action, scope in self._rolling
                if series_tenant == tenant and scope.invoker not in spared_users
            ]
            for series in affected:
                open_record = self._rolling[series]
                open_record.record, open_record.queries = replace(open_record.record, scope=UsageScope()), ()
                self._close_record(series)

    def find(self, usage_filter: UsageFilter) -> Sequence[UsageRecord]:
        """Return the matching records that the usage log may not have yet."""
        with self._lock:
            unwritten = (*self._being_written.values(), *(self._rolling[series] for series in self._changed))
            return [record for open_record in unwritten if usage_filter.fits(record := open_record.snapshot())]

    def record_use(self, tenant: str, actor: str) -> None:
        """Record that a client or a token was used just now, for any request."""
        if self._mode == "off":
            return
        now = self._clock()
        with self._lock:
            self._last_uses[tenant, actor] = now

    def take_uses(self, *, every: bool = False) -> Sequence[LastUse]:
        """Return the last-use times that have advanced by at least a minute since they were written.

        If `every` is true, return all that have advanced.
        """
        min_interval = 1 if every else _MINUTE
        with self._lock:
            uses = self._last_uses.items()
            return [
                LastUse(*credential, last_use)
                for credential, last_use in uses
                if last_use - self._uses_written.get(credential, 0) >= min_interval
            ]

    def mark_uses_written(self, uses: Sequence[LastUse]) -> None:
        """Mark these uses as written, and evict credentials that have been idle for an hour."""
        idle_cutoff = self._clock() - HOUR
        with self._lock:
            self._uses_written |= {(use.tenant, use.actor): use.at for use in uses}
            for credential, last_use in list(self._last_uses.items()):
                is_written = self._uses_written.get(credential) == last_use
                if is_written and last_use < idle_cutoff:
                    del self._last_uses[credential], self._uses_written[credential]

    def _close_record(self, series: _Series) -> None:
        """Stop counting reads in a record. Its unwritten changes are still written."""
        open_record = self._rolling.pop(series)
        if series in self._changed:
            record = open_record.record
            # Move the record to a unique series, keyed by its own id, so that no further read can match it.
            tenant, actor, action, _ = series
            closed_series = (tenant, actor, action, record.scope._replace(stream=record.key))
            self._rolling[closed_series] = open_record
            self._changed.remove(series)
            self._changed.add(closed_series)

    def _start_record(self, series: _Series, now: int) -> _OpenRecord | None:
        """Start a new record, or return None if there is no room."""
        previous_record = self._rolling.get(series)
        if previous_record is not None and series in self._changed:
            # Keep using the previous hour's record until it has been written.
            return previous_record
        if previous_record is None and len(self._rolling) >= self._max_records and not self._make_room():
            return None
        tenant, actor, action, scope = series
        key = make_id(now, slot_of_scope(tenant, scope), self._entropy(32), 0)
        open_record = _OpenRecord(UsageRecord(key, tenant, actor, action, scope, now, now, 0, 0))
        # Removing the key first puts the new record last, so that `_make_room` finds the oldest ones first.
        self._rolling.pop(series, None)
        self._rolling[series] = open_record
        return open_record

    def _make_room(self) -> bool:
        """Evict one of the oldest written records. Return False if none can be evicted."""
        for series in islice(self._rolling, _EVICTION_CANDIDATES):
            if series not in self._changed and series not in self._being_written:
                del self._rolling[series]
                return True
        return False
