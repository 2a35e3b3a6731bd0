"""Find a session's or conversation's facts by name, when the views cannot resolve the name.

This happens if the stream has since been deleted or erased, or if there are no views. The scan only decodes each
stream's first fact, and only keeps offsets.
"""

from __future__ import annotations

from array import array
from collections import defaultdict
from collections.abc import Collection, Iterable
from itertools import chain

from mnemolog.audit.fact_index import OffsetList, Selection
from mnemolog.audit.log_reader import AuditSubject, Facts, pages
from mnemolog.audit.past.state_at import Moment, name_stream
from mnemolog.audit.past.user_facts import erases_owner
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.audit import AuditQuestion, OnProgress
from mnemolog.domain.values.records import FactRecord, is_erasure
from mnemolog.domain.values.schema import nonempty
from mnemolog.domain.values.streams import kind_of

_PARENT_KINDS = {"space", "owner"}


class NameScan:
    """Selects the streams that may have had the requested names, along with their possible parents."""

    def __init__(self, question: AuditQuestion, slots: Collection[int], moment: Moment) -> None:
        self._wanted_names = nonempty(session=question.session, group=question.conversation)
        self._is_of_tenant = AuditSubject(tenant=question.tenant).wants
        self._slots = slots
        self._moment = moment
        self._named_streams: set[str] = set()
        self._selected_streams: set[str] = set()
        self._last_before: dict[int, FactRecord] = {}
        self._first_after: dict[int, FactRecord] = {}

    async def select(self, log: Facts, partitions: Iterable[int], on_progress: OnProgress) -> Selection:
        """Read the slots, and return the selected facts."""
        offset_lists = {}
        for partition in partitions:
            offsets_by_stream: dict[str, array[int]] = defaultdict(lambda: array("q"))
            end = await log.end(partition)
            async for page in pages(log, partition, below=end, on_progress=on_progress):
                for record in page:
                    name = record.key.rpartition("@")[0]  # A tombstone has no headers.
                    if (record.value is None and name in offsets_by_stream) or self._take(record):
                        offsets_by_stream[name].append(record.offset)

            selected = (offsets for name, offsets in offsets_by_stream.items() if name in self._selected_streams)
            offset_lists[partition] = OffsetList(sorted(chain.from_iterable(selected)), end)
        return Selection(offset_lists)

    def list_facts_around_moment(self) -> list[FactRecord]:
        """Return the two facts in each slot on either side of the requested moment."""
        return [*self._last_before.values(), *self._first_after.values()]

    def _take(self, record: FactRecord) -> bool:
        if not self._is_of_tenant(record) or (slot := int(record.headers["slot"])) not in self._slots:
            return False
        is_covered = self._moment.covers(record)
        if is_covered:
            self._last_before[slot] = record
        else:
            self._first_after.setdefault(slot, record)

        name = record.headers["stream"]
        kind = kind_of(name)
        if kind in _PARENT_KINDS:
            self._selected_streams.add(name)
        elif kind not in self._wanted_names:
            return False
        elif is_erasure(record.headers["ce_type"]):
            # The stream's name was erased along with its owner, so select it in case it had the requested name.
            if not is_covered and erases_owner(decode_fact(record, linked=False)):
                self._selected_streams.add(name)
        elif name not in self._named_streams and (given_name := name_stream(record)) is not None:
            self._named_streams.add(name)
            if given_name == self._wanted_names[kind]:
                self._selected_streams.add(name)
        return True
