"""Find data that is being erased. It is already hidden from readers, but its facts are still in the log.

Answers computed from the log must exclude this data, as the views do (guarantee 7). The fact that hides it may be the
last one, so read to the end of the log before answering.

1. Deleting a memory hides its stream. So does the start of any stream's erasure; a space's erasure hides its sessions,
   too.
2. `OwnerErased` hides the owner's memories and messages with a lower ordinal. That fact is hidden itself, because it
   names the owner.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from mnemolog.audit.log_reader import Facts, pages
from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryDeleted
from mnemolog.domain.aggregates.person import PersonErasing
from mnemolog.domain.aggregates.session import SessionCreated, SessionErased
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.owner import OwnerErased
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import CommandRecord, FactRecord, is_erasure
from mnemolog.domain.values.schema import dump_given
from mnemolog.domain.values.streams import fact_key, kind_of, own_id, stream, tenant_of
from mnemolog.domain.values.times import from_text

_OWNER_FIELDS = {"agent", "invoker"}
_PARENT_FIELDS = {*_OWNER_FIELDS, "ordinal", "space"}
_GROUP_KIND = "group"
_NAMING_TYPES = {OwnerErased.TYPE, PersonErasing.TYPE}
"""Facts of these types name the person being erased, so they are hidden too."""


@dataclass(frozen=True, slots=True)
class Attribution:
    """The timestamp (µs), actor and command of a change."""

    time: int
    actor: str
    command: str


class HidingReader:
    """A log reader that inspects every page that it returns, and tracks the data that is being erased."""

    def __init__(self, log: Facts) -> None:
        self._log = log
        self._next_offsets: dict[int, int] = {}  # how far each partition has been read
        self.first_ends: dict[int, int] = {}
        """Each partition's end offset when reading began. A second pass looks for erasures from there."""
        self._parent_fields: dict[str, Mapping[str, Any]] = {}  # by stream, see `remember_parent`
        # The change that hid each (stream, subject). If the subject is the stream's own id, the whole stream is hidden.
        self._entries: dict[tuple[str, str], Attribution] = {}
        # For each (tenant, agent, user), the ordinal below which their data is hidden, and who hid it.
        self._owners: dict[tuple[str, str, str], tuple[int, Attribution]] = {}

    # ---- the port `Facts` --------------------------------------------------------------------------------------------

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Return a page of records, and track the erasures in it."""
        records = await self._log.facts(partition, start, limit)
        self.learn(records)
        if records:
            self._next_offsets[partition] = max(self._next_offsets.get(partition, 0), records[-1].offset + 1)
        return records

    async def end(self, partition: int) -> int:
        """Return the offset after the last fact record."""
        end = await self._log.end(partition)
        self.first_ends.setdefault(partition, end)
        return end

    async def commands(self, partition: int, start: int, limit: int) -> Sequence[CommandRecord]:
        """Return commands from the wrapped log, without inspecting them."""
        return await self._log.commands(partition, start, limit)

    async def bounds(self, partition: int) -> tuple[int, int]:
        """Return the offsets of the oldest retained command and of the next one to be written."""
        return await self._log.bounds(partition)

    # ---- what is hidden ----------------------------------------------------------------------------------------------

    async def caught_up(self, partitions: Iterable[int]) -> None:
        """Read to the current end of these partitions, to find erasures that began during the earlier reads."""
        for partition in partitions:
            async for _ in pages(self, partition, self._next_offsets.get(partition, 0)):
                pass

    @property
    def any(self) -> bool:
        """Whether anything is known to be hidden."""
        return bool(self._entries or self._owners)

    def among(self, facts: Sequence[Fact]) -> Mapping[str, Attribution]:
        """Map the key of each hidden fact in `facts` to the change that hid it.

        The first fact of a stream names its owner. If that fact still exists, it must be among `facts`, or have been
        passed to `remember_parent`.
        """
        if not self.any:
            return {}

        stream_fields: dict[str, Mapping[str, Any]] = {}
        for fact in facts:
            if isinstance(fact.payload, MemoryAdded | SessionCreated):
                stream_fields[fact.stream] = _extract_fields(fact)

        hidden_facts = {}
        for fact in facts:
            if isinstance(fact.payload, Erased):
                continue
            fields = stream_fields.get(fact.stream) or self._parent_fields.get(fact.stream) or _extract_fields(fact)
            if attribution := self.hides(fact.stream, fact.subject, fields):
                hidden_facts[fact_key(fact.stream, fact.version)] = attribution
        return hidden_facts

    def remember_parent(self, record: FactRecord) -> None:
        """If a fact creates a memory or a session, remember its owner or space for later calls of `among`."""
        if record.headers["ce_type"] in {MemoryAdded.TYPE, SessionCreated.TYPE}:
            fields = _extract_fields(decode_fact(record, linked=False))
            self._parent_fields[record.headers["stream"]] = {name: fields[name] for name in _PARENT_FIELDS & {*fields}}

    def hides(self, name: str, entry: str, fields: Mapping[str, Any]) -> Attribution | None:
        """Return the change that hid an entry of a stream, or None if the entry is visible.

        Like a view row, `fields` must contain either the entry's owner and ordinal, or its space.
        """
        if attribution := self._entries.get((name, own_id(name))) or self._entries.get((name, entry)):
            return attribution
        if isinstance(space := fields.get("space"), str):
            return self._entries.get((stream(tenant_of(name), "space", space), space))
        if fields.keys() >= _OWNER_FIELDS:
            ordinal_bound, owner_erasure = self._owners.get(
                (tenant_of(name), fields["agent"], fields["invoker"]), (0, None)
            )
            return owner_erasure if fields.get("ordinal", 0) < ordinal_bound else None
        return None

    def learn(self, records: Iterable[FactRecord]) -> None:
        """Track the deletions and erasures among these records."""
        for record in records:
            self._learn_record(record)

    def _learn_record(self, record: FactRecord) -> None:
        kind = record.headers.get("ce_type", "")
        if record.value is None or not (kind == MemoryDeleted.TYPE or is_erasure(kind) or kind in _NAMING_TYPES):
            return

        headers = record.headers
        name = headers["stream"]
        entry = headers["ce_subject"]
        attribution = Attribution(from_text(headers["ce_time"]), headers["actor"], headers["command"])
        # Skip conversations, because erasing some messages doesn't hide the others.
        if kind_of(name) != _GROUP_KIND:
            self._entries.setdefault((name, entry), attribution)
        # When several events expire together, the subject only names the first, so read the rest from the body.
        if kind == SessionErased.TYPE and entry != own_id(name):
            for erased_fact in canonical_json.reread(record.value)["body"]["took"]:
                self._entries.setdefault((name, erased_fact["subject"]), attribution)

        if kind == OwnerErased.TYPE:
            payload = decode_fact(record, linked=False).payload
            if isinstance(payload, OwnerErased):
                owner = (headers["tenant"], payload.agent, payload.invoker)
                ordinal_bound = payload.bound(int(headers["ordinal"]))
                # If an owner was erased several times, use the erasure that hides the most.
                self._owners[owner] = max(
                    self._owners.get(owner, (0, attribution)), (ordinal_bound, attribution), key=_get_hidden_bound
                )


class VisibilityFilter:
    """A stateful predicate for facts that are not being erased. Call it on every fact, in the log's order."""

    def __init__(self, hiding: HidingReader) -> None:
        """Create the filter. The `hiding` reader must already have read the whole log."""
        self._hiding = hiding

    def __call__(self, record: FactRecord) -> bool:
        """Return whether readers may still see a fact."""
        kind = record.headers.get("ce_type", "")
        if not self._hiding.any or (is_erasure(kind) and kind not in _NAMING_TYPES):
            return True
        if kind in _NAMING_TYPES:
            return False

        self._hiding.remember_parent(record)
        return not self._hiding.among([decode_fact(record, linked=False)])


def _extract_fields(fact: Fact) -> Mapping[str, Any]:
    return dump_given(fact.payload) | {"ordinal": fact.ordinal}


def _get_hidden_bound(hidden: tuple[int, Attribution]) -> int:
    return hidden[0]
