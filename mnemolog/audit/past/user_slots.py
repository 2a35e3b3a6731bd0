"""Replay a user from a few slots, so that the cost does not grow with the tenant.

The caller says which slots to read. Which of their facts are the user's, and what they say, comes from the log.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from mnemolog.audit.log_reader import Facts, FilteredReader
from mnemolog.audit.past.state_at import Moment, PastState
from mnemolog.audit.past.user_audit import replay_user
from mnemolog.audit.past.user_facts import UserFacts
from mnemolog.audit.verification.stores import Project
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import FactRecord

MAX_FACTS = 50_000
MAX_MIB = 64
_CACHE_BYTES = 4 << 20


class ReplayTooLarge(MnemologError):
    """A user has more data than one response should hold."""


class ReplaySize:
    """Counts a user's own facts, so that a replay stops as soon as it passes a limit."""

    def __init__(self) -> None:
        self._facts = 0
        self._bytes = 0

    def add(self, byte_count: int = 0) -> None:
        """Count a fact. Raises ReplayTooLarge."""
        self._facts += 1
        self._bytes += byte_count
        if self._facts > MAX_FACTS or self._bytes > MAX_MIB << 20:
            message = (
                f"this user has more than {MAX_FACTS:,} facts or {MAX_MIB} MiB in the log, the limit of one call; "
                "use `mnemolog audit replay --user USER --json` instead"
            )
            raise ReplayTooLarge(message)


async def replay_slots(
    log: Facts, partitions: int, slots: Collection[int], user: UserFacts, moment: Moment, project: Project
) -> PastState:
    """Return the part of a user's past state that lies in these slots. Raises InvalidQuestion, ReplayTooLarge."""

    def is_in_slots(record: FactRecord) -> bool:
        return "slot" not in record.headers or int(record.headers["slot"]) in slots

    # Beyond the views' checkpoint, the log also returns the newest facts of other slots, without their older ones.
    log = FilteredReader(_CachingReader(log), is_in_slots)
    own_partitions = sorted({partition_of(slot, partitions) for slot in slots})

    await user.find_streams(log, own_partitions, on_own_fact=ReplaySize().add)
    await user.find_parents_and_orphans(log, own_partitions)
    return await replay_user(log, partitions, user, moment, project)


class _CachingReader:
    """Caches the first pages, because a replay makes three passes, and on Kafka each scattered fact takes a request.

    Each pass still reads on to the log's present end, where it learns of a cached fact's erasure.
    """

    def __init__(self, log: Facts) -> None:
        self._log = log
        self._pages: dict[tuple[int, int, int], Sequence[FactRecord]] = {}
        self._cached_bytes = 0
        self.end = log.end
        self.commands = log.commands
        self.bounds = log.bounds

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        if page := self._pages.get((partition, start, limit)):
            return page

        page = await self._log.facts(partition, start, limit)
        if self._cached_bytes < _CACHE_BYTES:
            self._pages[partition, start, limit] = page
            self._cached_bytes += sum(len(record.value or b"") for record in page)
        return page
