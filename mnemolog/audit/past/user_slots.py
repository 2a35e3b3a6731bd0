"""Replay a user's history from a few slots, so that the cost does not grow with the tenant.

The caller chooses the slots to read. Ownership and content are always taken from the log.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence

from mnemolog.audit.log_reader import Facts, FilteredReader
from mnemolog.audit.past.state_at import PastState, ReplayPlan
from mnemolog.audit.past.user_audit import replay_user
from mnemolog.audit.past.user_facts import UserFacts
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import FactRecord

MAX_FACTS = 50_000
MAX_MIB = 64
MAX_ERASED_MIB = 256
"""Erasures are not part of the answer, but a replay still reads them, so this separate limit bounds the work."""
_UNCOMPACTED_FACTOR = 4
"""How far to read past the limits, because Kafka may still hold erased facts that only a later record reveals."""
_ADVICE = "the limit of one call; use `mnemolog audit replay --user USER --json` instead"
_CACHE_BYTES = 4 << 20
_HEADER_BYTES = 2_000
"""The approximate memory that the parsed headers of a record take."""


class ReplayTooLarge(MnemologError):
    """Raised when a user has too much data for one response."""


def check_size(fact_count: int, byte_count: int = 0) -> None:
    """Raise ReplayTooLarge if a user's stored facts exceed a limit."""
    if fact_count > MAX_FACTS or byte_count > MAX_MIB << 20:
        message = f"this user has more than {MAX_FACTS:,} facts or {MAX_MIB} MiB in the log, {_ADVICE}"
        raise ReplayTooLarge(message)


class _ReplaySize:
    """Measures a user's facts, counting erased data separately from stored data."""

    def __init__(self) -> None:
        self._sizes: dict[int, dict[int, int]] = defaultdict(dict)  # by slot and ordinal
        self._stored_count = 0
        self._stored_bytes = 0
        self._erased_bytes = 0

    def add(self, record: FactRecord, erasure: Erased | None) -> None:
        """Count a fact. Raises ReplayTooLarge if continuing would take too long."""
        sizes, byte_count = self._sizes[int(record.headers["slot"])], len(record.value or b"")
        if erasure is None:
            sizes[int(record.headers["ordinal"])] = byte_count
            self._stored_count += 1
            self._stored_bytes += byte_count
            check_size(self._stored_count // _UNCOMPACTED_FACTOR, self._stored_bytes // _UNCOMPACTED_FACTOR)
            return

        freed_sizes = [sizes.pop(erased.ordinal) for erased in erasure.took if erased.ordinal in sizes]
        freed_bytes = sum(freed_sizes)
        self._stored_count -= len(freed_sizes)
        self._stored_bytes -= freed_bytes
        self._erased_bytes += freed_bytes + byte_count
        if self._erased_bytes > MAX_ERASED_MIB << 20:
            message = f"erasures take up more than {MAX_ERASED_MIB} MiB in this user's slots of the log, {_ADVICE}"
            raise ReplayTooLarge(message)

    def check(self) -> None:
        check_size(self._stored_count, self._stored_bytes)


async def replay_slots(
    log: Facts, slots: Collection[int], user: UserFacts, plan: ReplayPlan, *, is_limited: bool = True
) -> PastState:
    """Return the part of a user's past state that lies in these slots.

    Raises InvalidQuestion, and ReplayTooLarge if `is_limited` is set.
    """

    def is_in_slots(record: FactRecord) -> bool:
        return "slot" not in record.headers or int(record.headers["slot"]) in slots

    # Filter by slot, because past the views' checkpoint the reader returns every slot's facts.
    log = FilteredReader(_CachingReader(log), is_in_slots)
    own_partitions = sorted({partition_of(slot, plan.partitions) for slot in slots})

    await (_find_within_limits(log, own_partitions, user) if is_limited else user.find_streams(log, own_partitions))
    await user.find_parents_and_orphans(log, own_partitions)
    return await replay_user(log, user, plan._replace(only_partitions=own_partitions))


async def _find_within_limits(log: Facts, partitions: Sequence[int], user: UserFacts) -> None:
    size = _ReplaySize()
    await user.find_streams(log, partitions, on_own_fact=size.add)
    size.check()


class _CachingReader:
    """Caches the first pages, because a replay makes three passes, and on Kafka each scattered fact takes a request.

    Each pass still reads to the current end of the log, so it sees erasures of cached facts.
    """

    def __init__(self, log: Facts) -> None:
        self._log = log
        self._pages: dict[tuple[int, int, int], Sequence[FactRecord]] = {}
        self._read_bytes = 0
        self.end = log.end
        self.commands = log.commands
        self.bounds = log.bounds

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        if page := self._pages.get((partition, start, limit)):
            return page

        page = await self._log.facts(partition, start, limit)
        self._read_bytes += sum(_HEADER_BYTES + len(record.value or b"") for record in page)
        if self._read_bytes <= _CACHE_BYTES:
            self._pages[partition, start, limit] = page
        return page
