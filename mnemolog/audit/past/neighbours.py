"""Skip the conversations of *neighbours*: the other users in a user's slots.

A large tenant has several users in each slot, and on Kafka each of their turns would cost a request.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Sequence

from mnemolog.audit.log_reader import Facts
from mnemolog.domain.aggregates.message import MessageAdded
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.values.records import FactRecord

ListOffsets = Callable[[int, str], Awaitable[Sequence[int]]]
"""Returns some or all of a stream's offsets, given its partition and name."""


class NeighbourSkipper:
    """A log reader that skips the rest of a conversation once it is known to belong to another user."""

    def __init__(self, log: Facts, user: str, slots: Collection[int], list_offsets: ListOffsets) -> None:
        self._log = log
        self._user = user
        self._slots = slots
        self._list_offsets = list_offsets
        self._seen_streams: set[str] = set()
        self._skipped_offsets: dict[int, set[int]] = defaultdict(set)  # by partition
        self.end = log.end
        self.commands = log.commands
        self.bounds = log.bounds

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Return a page of records. If they all belong to other users, skip the read and return empty records."""
        skipped_offsets = self._skipped_offsets[partition]
        offsets = range(start, start + limit)
        if skipped_offsets.issuperset(offsets):
            return [FactRecord("", {}, None, offset) for offset in offsets]

        page = await self._log.facts(partition, start, limit)
        for record in filter(self._is_first_message, page):
            fact = decode_fact(record, linked=False)
            self._seen_streams.add(fact.stream)
            if isinstance(fact.payload, MessageAdded) and fact.payload.invoker != self._user:
                skipped_offsets.update(await self._list_offsets(partition, fact.stream))
        return page

    def _is_first_message(self, record: FactRecord) -> bool:
        headers = record.headers
        if record.value is None or headers.get("ce_type") != MessageAdded.TYPE:
            return False
        return int(headers["slot"]) in self._slots and headers["stream"] not in self._seen_streams
