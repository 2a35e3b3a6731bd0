"""Check the chains, versions and ordinals of a partition's facts, allowing for the holes left by erasures.

1. A fact's link is computed from its bytes and must continue its stream's chain; otherwise the fact was altered.
2. Versions and ordinals have no gaps. For each missing fact there must be an `Erased`, whose copy of the link continues
   the chain.
3. Ordinals increase within a slot, and sources increase within the partition, which shows that nothing was reordered.
4. A tombstone must name a fact that an `Erased` has erased.
5. For each slot, a Merkle tree over its links gives the roots that signed heads are compared with.

The check needs one pass, a page at a time. It keeps the keys of erased facts in memory, along with any links that
follow an unexplained gap.

A *link* is a fact's salted hash. A fact's *version* is its number in its stream, its *ordinal* its number in its slot,
and its *source* the position of its command.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from operator import itemgetter

from mnemolog.audit.log_reader import Differences, Facts, read_until_explained
from mnemolog.audit.verification.spilling import SpillingDict
from mnemolog.domain.catalogue import FACTS
from mnemolog.domain.integrity import canonical_json, hash_chain
from mnemolog.domain.integrity.merkle import Tree
from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.fact import SEALED
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import CONTROL_KEY, START, FactRecord, Position, is_erasure
from mnemolog.domain.values.streams import fact_key

_get_sealed_headers = itemgetter(*SEALED)
_get_transport_headers = itemgetter("ce_id", "ce_source", "ce_specversion", "content-type", "chain", "source")
_CONSTANTS = ("mnemolog", "1.0", "application/json")
"""The values of "ce_source", "ce_specversion" and "content-type" in every fact."""
_HEADER_COUNT = len(SEALED) + 6
"""The sealed headers plus six transport headers. The only other header allowed is "traceparent"."""


@dataclass(slots=True)
class _Stream:
    """A stream's hash chain, up to its first missing version.

    `waiting` holds the link and stated chain of each later version, and `took` holds the links of erased versions.
    """

    chain: bytes
    next: int = 0  # the first version that is not in `chain`
    last: str = ""
    """The "ce_time" of the last fact. These strings sort chronologically."""
    waiting: dict[int, tuple[bytes, str]] = field(default_factory=dict)
    took: dict[int, bytes] = field(default_factory=dict)


@dataclass(slots=True)
class _Slot:
    """A slot's Merkle tree, up to its first missing ordinal. `waiting` holds the links of later ordinals."""

    tree: Tree = field(default_factory=Tree)
    waiting: dict[int, bytes] = field(default_factory=dict)
    last: int = -1
    """The ordinal of the last fact that was read."""
    roots: dict[int, bytes] = field(default_factory=dict)
    """The tree's root at each size that appears in a signed head."""
    holes: list[tuple[int, int]] = field(default_factory=list)
    """A pair for each erased fact: its ordinal, and the ordinal of the fact that erased it."""


class ChainCheck:
    """Checks the hash chains of one partition."""

    def __init__(
        self,
        partition: int,
        partitions: int,
        differences: Differences,
        heads: Mapping[int, Iterable[int]] | None = None,
    ) -> None:
        """Check `partition` out of `partitions`, and report faults to `differences`.

        `heads` maps slots to the sizes at which their roots are needed.
        """
        self.partition = partition
        self._partitions = partitions
        self._differences = differences
        self._heads = {slot: set(sizes) for slot, sizes in (heads or {}).items() if slot % partitions == partition}
        self._streams = SpillingDict[_Stream]()
        self._slots: dict[int, _Slot] = {}
        self._source = (0, -1)
        """The highest (epoch, offset) of any fact's command so far."""
        self._nulls: set[str] = set()
        """The keys of the tombstones."""
        self.erased: set[str] = set()
        """The keys of all erased facts, whether the log still has them or not."""
        self.facts = 0
        self.end = 0
        """The offset after the last record."""
        self.position = START
        """The position of the next command to decide."""
        self.last = ""
        """The id of the last command before `position`."""
        self.inbox_positions = ""

    def take(self, records: Iterable[FactRecord]) -> None:
        """Check the next records."""
        for record in records:
            self.end = record.offset + 1
            self.inbox_positions = record.inbox_positions
            if record.value is None:
                self._nulls.add(record.key)
            elif record.key == CONTROL_KEY:
                self._check_control(record)
            else:
                try:
                    self._check_fact(record, record.value)
                except (KeyError, ValueError, TypeError):
                    self._differences.wrong(f"the record {record.key} at offset {record.offset} is not a mnemolog fact")

    def holes(self) -> dict[int, list[tuple[int, int]]]:
        """Return each slot's holes, as pairs of an erased fact's ordinal and its erasure's ordinal."""
        return {slot: sorted(slot_state.holes) for slot, slot_state in self._slots.items() if slot_state.holes}

    def heads(self) -> dict[int, tuple[int, bytes]]:
        """Return each slot's fact count and Merkle root, up to its first missing fact."""
        return {
            slot: (slot_state.tree.size, slot_state.tree.root()) for slot, slot_state in sorted(self._slots.items())
        }

    def root(self, slot: int, size: int) -> bytes | None:
        """Return the root that a slot had with `size` facts.

        Returns None if the slot never reached that size, or if the size was not in `heads`.
        """
        if size == 0:
            return Tree().root()
        return self._slots[slot].roots.get(size) if slot in self._slots else None

    def chain(self, stream: str) -> tuple[int, bytes]:
        """Return the next version of a stream, and its chain."""
        stream_state = self._streams[stream]
        return stream_state.next, stream_state.chain

    def find_gaps(self) -> set[tuple[int, int]]:
        """Return the first gap in each slot as (slot, ordinal). Later facts or signed heads reveal these gaps."""
        sizes = {slot: slot_state.tree.size for slot, slot_state in self._slots.items()}
        incomplete_slots = {slot for slot, slot_state in self._slots.items() if slot_state.waiting}
        incomplete_slots |= {slot for slot, head_sizes in self._heads.items() if sizes.get(slot, 0) < max(head_sizes)}
        return {(slot, sizes.get(slot, 0)) for slot in incomplete_slots}

    def finish(self) -> None:
        """Report missing facts and unexplained tombstones. Call this at the end of the log."""
        self.finish_streams()
        for slot, slot_state in sorted(self._slots.items()):
            if slot_state.waiting:
                gaps = _find_gaps(slot_state.tree.size, sorted(slot_state.waiting))
                self._differences.wrong(f"slot {slot}: {_describe_missing('ordinal', gaps)}")
        for key in sorted(self._nulls - self.erased):
            self._differences.wrong(f"{key} has a null record, but no erasure names it")

    def finish_streams(self) -> None:
        """Report each stream's missing versions. This works even if only some streams of a slot were checked."""
        for name, stream in self._streams.items():
            if stream.waiting:
                waiting_versions = sorted(stream.waiting)
                self._differences.wrong(
                    f"stream {name}: {_describe_missing('version', _find_gaps(stream.next, waiting_versions))}"
                )

    # ---- one record --------------------------------------------------------------------------------------------------

    def _check_control(self, record: FactRecord) -> None:
        position = Position.parse(record.headers["position"])
        if position > self.position:
            self.position, self.last = position, record.headers["command"]

    def _check_fact(self, record: FactRecord, value: bytes) -> None:
        """Check a fact's headers and order, and add its link to its stream's chain and its slot's tree.

        Mismatches are recorded as differences. Raises KeyError, ValueError or TypeError if the record is not a fact.
        """
        headers = record.headers
        sealed = _get_sealed_headers(headers)
        # Unpack the hashed headers, which are in the order of `SEALED`.
        kind, time, _, tenant, name, version_text, slot_text, ordinal_text, command, *_ = sealed
        version = int(version_text)
        slot = int(slot_text)
        ordinal = int(ordinal_text)

        identifier, *constants, stated_chain, source_text = _get_transport_headers(headers)
        if (
            kind not in FACTS
            or record.key != f"{name}@{version_text}"
            or identifier != record.key
            or tuple(constants) != _CONSTANTS
            or len(headers) != _HEADER_COUNT + ("traceparent" in headers)
            or not name.startswith(tenant + "/")
            or slot % self._partitions != self.partition
        ):
            self._check_placement(record, slot)

        link = hash_chain.link(sealed, hashlib.sha256(value).digest())
        self.facts += 1

        epoch, offset = source_text.split(":")
        source = (int(epoch), int(offset))
        if source < self._source:
            self._differences.wrong(f"fact {record.key} at offset {record.offset} comes after facts of later commands")
        elif source > self._source:
            self._source = source
            if (position := Position(source[0], source[1] + 1)) > self.position:
                self.position = position
                self.last = command

        # `SpillingDict` may return a copy, so store the stream again before modifying it.
        stream = self._streams[name] = self._streams.get(name) or _Stream(hash_chain.start(name))
        slot_state = self._slots.get(slot)
        if slot_state is None:
            slot_state = self._slots[slot] = _Slot()
        if is_erasure(kind):
            self._add_erased_links(name, slot, ordinal, value)

        if ordinal <= slot_state.last:
            self._differences.wrong(f"fact {record.key} at offset {record.offset} comes after later facts of its slot")
        slot_state.last = ordinal
        self._extend_slot(slot, slot_state, ordinal, link, record.key)

        if time <= stream.last:
            self._differences.wrong(f"fact {record.key} is not later than the one before it in its stream")
        stream.last = time
        self._extend_chain(name, stream, version, link, stated_chain)

    def _check_placement(self, record: FactRecord, slot: int) -> None:
        """Report the specific problem with a fact whose headers failed `_check_fact`."""
        if partition_of(slot, self._partitions) != self.partition:
            self._differences.wrong(
                f"fact {record.key} has slot {slot}, which does not belong to partition {self.partition}"
            )
        elif record.headers["ce_type"] not in FACTS:
            self._differences.wrong(f"fact {record.key} has a type that this version does not know")
        else:
            self._differences.wrong(f"the headers of fact {record.key} at offset {record.offset} contradict each other")

    def _extend_chain(self, name: str, stream: _Stream, version: int, link: bytes, stated_chain: str) -> None:
        if version < stream.next or version in stream.waiting or version in stream.took:
            self._differences.wrong(f"fact {name}@{version} exists twice, or was written again after its erasure")
        elif version > stream.next:
            stream.waiting[version] = (link, stated_chain)
            self._catch_up(name, stream)
        else:
            self._add_link(name, stream, link, stated_chain)
            if stream.waiting:
                self._catch_up(name, stream)

    def _catch_up(self, name: str, stream: _Stream) -> None:
        """Extend the chain with any buffered versions, and across gaps that an erasure explains."""
        while True:
            if (waiting := stream.waiting.pop(stream.next, None)) is not None:
                self._add_link(name, stream, *waiting)
            elif stream.next in stream.took:
                stream.chain = hash_chain.extend(stream.chain, stream.took.pop(stream.next))
                stream.next += 1
            else:
                return

    def _add_link(self, name: str, stream: _Stream, link: bytes, stated_chain: str) -> None:
        computed = hash_chain.extend(stream.chain, link)
        if computed.hex() != stated_chain:
            self._differences.wrong(f"the chain of stream {name} breaks at version {stream.next}")
            # Continue from the stated chain, so that one altered fact is not reported for every later version.
            computed = bytes.fromhex(stated_chain)
        stream.chain = computed
        stream.next += 1

    def _extend_slot(self, slot: int, slot_state: _Slot, ordinal: int, link: bytes, key: str) -> None:
        if ordinal < slot_state.tree.size or ordinal in slot_state.waiting:
            self._differences.wrong(f"fact {key}: ordinal {ordinal} of slot {slot} exists twice")
            return
        if ordinal != slot_state.tree.size:
            slot_state.waiting[ordinal] = link
            return

        next_link: bytes | None = link
        while next_link is not None:
            slot_state.tree.append(next_link)
            if slot in self._heads and slot_state.tree.size in self._heads[slot]:
                slot_state.roots[slot_state.tree.size] = slot_state.tree.root()
            next_link = slot_state.waiting.pop(slot_state.tree.size, None) if slot_state.waiting else None

    def _add_erased_links(self, name: str, slot: int, ordinal: int, value: bytes) -> None:
        stream = self._streams[name]
        slot_state = self._slots[slot]
        for erased_fact in canonical_json.reread(value)["body"]["took"]:
            version = int(erased_fact["version"])
            erased_ordinal = int(erased_fact["ordinal"])
            link = bytes.fromhex(erased_fact["link"])
            self.erased.add(fact_key(name, version))
            slot_state.holes.append((erased_ordinal, ordinal))

            # Before compaction the erased fact is still in the log, so its link may already have been added.
            if version >= stream.next and version not in stream.waiting:
                stream.took[version] = link
            if erased_ordinal >= slot_state.tree.size and erased_ordinal not in slot_state.waiting:
                self._extend_slot(slot, slot_state, erased_ordinal, link, fact_key(name, version))
        self._catch_up(name, stream)


async def continue_check(log: Facts, walk: ChainCheck, on_progress: OnProgress = ignore_progress) -> None:
    """Check a partition from `walk`'s offset to the end of the log, then report the missing facts."""
    async for page in read_until_explained(log, walk.partition, walk.find_gaps, walk.end, on_progress):
        walk.take(page)
    walk.finish()


@dataclass(frozen=True, slots=True)
class LogExtent:
    """A summary of a verified log, including where each partition ends and which facts are erased."""

    ends: Sequence[int]
    positions: Sequence[Position]
    heads: Mapping[int, tuple[int, bytes]]
    erased: AbstractSet[str]
    inbox_positions: Sequence[str]

    @property
    def facts(self) -> int:
        """The number of facts, excluding erased ones."""
        return sum(size for size, _ in self.heads.values()) - len(self.erased)

    @property
    def epoch(self) -> int:
        """The latest epoch of any partition."""
        return max(position.epoch for position in self.positions)


async def verify_extent(log: Facts, partitions: int, on_progress: OnProgress = ignore_progress) -> LogExtent:
    """Verify the hash chains of every partition, and return the log's extent. Raises Corrupt on any difference."""
    differences = Differences()
    heads = dict[int, tuple[int, bytes]]()
    erased = set[str]()
    ends = list[int]()
    positions = list[Position]()
    inbox_positions = list[str]()

    for partition in range(partitions):
        walk = ChainCheck(partition, partitions, differences)
        await continue_check(log, walk, on_progress)
        ends.append(walk.end)
        positions.append(walk.position)
        inbox_positions.append(walk.inbox_positions)
        heads |= walk.heads()
        erased |= walk.erased

    if differences.count:
        message = f"the log is inconsistent: {differences.said[0]} (mnemolog audit verify lists everything)"
        raise Corrupt(message)
    return LogExtent(ends, positions, heads, erased, inbox_positions)


def _find_gaps(first: int, present_numbers: list[int]) -> Iterator[tuple[int, int]]:
    """Yield the inclusive ranges missing from sorted numbers. Starting at 0, [2, 3, 5] gives (0, 1) and (4, 4)."""
    for number in present_numbers:
        if number > first:
            yield first, number - 1
        first = number + 1


def _describe_missing(noun: str, gaps: Iterator[tuple[int, int]]) -> str:
    ranges = list(gaps)
    count = sum(last - first + 1 for first, last in ranges)
    listing = ", ".join(str(first) if first == last else f"{first}-{last}" for first, last in ranges)
    if count == 1:
        return f"1 fact is missing and no erasure explains it, {noun} {listing}"
    return f"{count} facts are missing and no erasure explains them, {noun}s {listing}"
