"""Count reads for the usage log in memory, so that no read waits for it.

1. There is one record an hour for each tenant, actor, action and scope. It is written again when its counts grow.
2. Changed records are collected every few seconds and written by another task. Those that could not be written are
   collected again.
3. Memory is bounded: written records are dropped first, the oldest before others. If all are unwritten, new reads are
   not recorded, and their number is counted.
4. The last use of each credential is written at most once a minute, and when the process stops.
5. Reads that find nothing of a person who was just erased are counted without name and query: whoever checks that
   somebody is gone must not store them again.
6. A gateway that is not told of erasures never writes a query twice, or it would bring back what was erased meanwhile.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, replace

from mnemolog.domain.ports.usage import HOUR, Action, LastUse, UsageFilter, UsageRecord, UsageScope, slot_of_scope
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.times import SECOND

_MAX_RECORDS = 10_000
_QUERIES = 20
_LOOKS = 16
"""How many of the oldest records are checked to find one that can be dropped."""
_MINUTE = 60 * SECOND
_Of = tuple[str, str, Action, UsageScope]


@dataclass(slots=True)
class _OpenRecord:
    """The current record, which still grows."""

    record: UsageRecord
    calls: int = 0
    found: int = 0
    last: int = 0
    queries: tuple[str, ...] = ()

    def now(self) -> UsageRecord:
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
        """`clock` is in µs, `entropy` returns random bytes, `queries` keeps query texts, `most` limits the records.

        Without `counts`, only reads that ask for it are recorded.
        """
        self.writing = threading.Lock()
        self.recorded = 0
        self.dropped = 0
        self._clock = clock
        self._entropy = entropy
        self._mode = "queries" if queries else "counts" if counts else "off"
        self._most = most
        self._told_of_erasures = told_of_erasures
        """False if other processes erase without a call of `forget`."""
        self._rolling: dict[_Of, _OpenRecord] = {}
        self._changed: set[_Of] = set()
        self._taken: dict[_Of, _OpenRecord] = {}
        self._erased: dict[int, None] = {}
        """Hashes of the people who were erased last, oldest first."""
        self._uses: dict[tuple[str, str], int] = {}
        self._uses_written: dict[tuple[str, str], int] = {}
        self._lock = threading.Lock()

    def record_read(
        self,
        tenant: str,
        actor: str,
        action: Action,
        scope: UsageScope,
        found: int,
        query: str | None = None,
        *,
        mode: str | None = None,
    ) -> None:
        """Count a read of `found` things. A `mode` (counts, queries or off) replaces the recorder's own."""
        mode = mode or self._mode
        if mode == "off":
            return
        if not found and hash((tenant, scope.invoker)) in self._erased:
            scope = UsageScope()
            query = None
        at = self._clock()
        which = (tenant, actor, action, scope)
        with self._lock:
            rolling = self._rolling.get(which)
            if rolling is None or rolling.record.first // HOUR != at // HOUR:
                rolling = self._start_record(which, at)
                if rolling is None:
                    self.dropped += 1
                    return
            self.recorded += 1
            rolling.calls += 1
            rolling.found += found
            rolling.last = max(at, rolling.last)
            if mode == "queries" and query is not None and query not in rolling.queries:
                rolling.queries = (*rolling.queries, query)[-_QUERIES:]
            self._changed.add(which)

    def take(self) -> Sequence[UsageRecord]:
        """Return the changed records. Call `mark_written` or `put_back` before the next `take`."""
        with self._lock:
            if not self._told_of_erasures:
                for which in [which for which in self._changed if self._rolling[which].queries]:
                    self._close(which)
            self._taken = {which: self._rolling[which] for which in self._changed}
            self._changed = set()
            return [rolling.now() for rolling in self._taken.values()]

    def mark_written(self) -> None:
        """Drop the records that were taken, and all whose hour is over."""
        with self._lock:
            self._taken = {}
            hour = self._clock() // HOUR
            over = [which for which, rolling in self._rolling.items() if rolling.record.first // HOUR != hour]
            for which in over:
                if which not in self._changed:
                    del self._rolling[which]

    def put_back(self) -> None:
        """Return the taken records to the next `take`, even if their hour is over by then."""
        with self._lock:
            for which, rolling in self._taken.items():
                if self._rolling.setdefault(which, rolling) is rolling:
                    self._changed.add(which)
                else:  # a new hour has begun, and there is room for one record only
                    self.dropped += rolling.calls
            self._taken = {}

    def forget(self, wanted: UsageFilter) -> None:
        """Drop records that are about to be deleted, so that they are not written again.

        With `queries_in`, only their queries are about to be deleted.
        """
        with self.writing, self._lock:
            if wanted.queries_in is not None:
                for which in [which for which, old in self._rolling.items() if old.queries and wanted.fits(old.now())]:
                    self._rolling[which].queries = ()
                    self._close(which)
                return
            if wanted.invoker is not None and wanted.agent is None:
                self._erased[hash((wanted.tenant, wanted.invoker))] = None
                if len(self._erased) > self._most:
                    del self._erased[next(iter(self._erased))]
            for which in [which for which, rolling in self._rolling.items() if wanted.fits(rolling.record)]:
                del self._rolling[which]
                self._changed.discard(which)

    def anonymize(self, tenant: str, but: Container[str | None]) -> None:
        """Remove scopes and queries from a tenant's records, except from those about the people in `but`."""
        with self.writing, self._lock:
            for which in [which for which in self._rolling if which[0] == tenant and which[3].invoker not in but]:
                rolling = self._rolling[which]
                rolling.record, rolling.queries = replace(rolling.record, scope=UsageScope()), ()
                self._close(which)

    def find(self, wanted: UsageFilter) -> Sequence[UsageRecord]:
        """Return the matching records that the usage log may not have yet."""
        with self._lock:
            unwritten = (*self._taken.values(), *(self._rolling[which] for which in self._changed))
            return [record for rolling in unwritten if wanted.fits(record := rolling.now())]

    def record_use(self, tenant: str, actor: str) -> None:
        """Note that a client or a token is being used, for whatever request."""
        if self._mode == "off":
            return
        at = self._clock()
        with self._lock:
            self._uses[tenant, actor] = at

    def take_uses(self, *, every: bool = False) -> Sequence[LastUse]:
        """Return the last uses to write: those a minute after the written ones, or `every` newer one."""
        least = 1 if every else _MINUTE
        with self._lock:
            uses = self._uses.items()
            return [LastUse(*who, at) for who, at in uses if at - self._uses_written.get(who, 0) >= least]

    def mark_uses_written(self, uses: Sequence[LastUse]) -> None:
        """Note what has been written, and forget credentials that have not been used for an hour."""
        old = self._clock() - HOUR
        with self._lock:
            self._uses_written |= {(use.tenant, use.actor): use.at for use in uses}
            for who in [who for who, at in self._uses.items() if at < old and self._uses_written.get(who) == at]:
                del self._uses[who], self._uses_written[who]

    def _close(self, which: _Of) -> None:
        """Let a record take no further reads. If it has changed, it is still written."""
        rolling = self._rolling.pop(which)
        if which in self._changed:
            record = rolling.record
            closed = (*which[:3], record.scope._replace(stream=record.key))  # no later read has this scope
            self._rolling[closed] = rolling
            self._changed.remove(which)
            self._changed.add(closed)

    def _start_record(self, which: _Of, at: int) -> _OpenRecord | None:
        """Start a new record, or return None if there is no room."""
        old = self._rolling.get(which)
        if old is not None and which in self._changed:
            # Its hour is over, but it has not been written yet. So it goes on, and counts for the hour of its first
            # read.
            return old
        if old is None and len(self._rolling) >= self._most and not self._make_room():
            return None
        tenant, actor, action, scope = which
        key = make_id(at, slot_of_scope(tenant, scope), self._entropy(32), 0)
        rolling = _OpenRecord(UsageRecord(key, tenant, actor, action, scope, at, at, 0, 0))
        self._rolling.pop(which, None)
        self._rolling[which] = rolling
        return rolling

    def _make_room(self) -> bool:
        """Drop one of the oldest written records. Return whether there was one."""
        for _, which in zip(range(_LOOKS), self._rolling, strict=False):
            if which not in self._changed and which not in self._taken:
                del self._rolling[which]
                return True
        return False
