"""Compare the stored views and vectors with a fold of the log.

Of the views, every row, its places, every index and the lists of offsets are compared. The fold here is a second,
simple implementation that uses no store: code must not check itself.

Each readable memory must have exactly one vector, made from its newest text, and any other vector must belong to a
message. An index may lag, and others write at the same time. So changes after the checkpoint of the index, or after the
fold, do not count as differences.

A row's *places* say which sorted indexes list it, and with what score. A *point* is an entry of the vector index.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from mnemolog.audit.log_reader import Differences, Facts, pages
from mnemolog.audit.verification.spilling import SpillingDict
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.audit import StoredIndex, StoredPoint, StoredRow, StoredVectors, StoredViews, digest_members
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.fact_lists import locate
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.domain.values.streams import kind_of, own_id
from mnemolog.domain.values.view_ops import Drop, Move, Op, Put, Rank, Rescore, Unrank

if TYPE_CHECKING:
    from mnemolog.audit.verification.embeddings import EmbeddingCheck

_ATTEMPTS = 50
"""How often differences are compared again while a projector keeps writing. Those that remain are reported."""
_ROWS_AT_ONCE = 1_000
"""The number of rows compared before yielding to other tasks. A store in a file never yields by itself."""
Project = Callable[[Fact], Sequence[Op]]


class FoldedViews:
    """The rows and places of one partition, folded from the log."""

    def __init__(self, project: Project, mapping: Callable[[], MutableMapping[str, Any]] = SpillingDict) -> None:
        """`project` returns the changes that a fact makes to the views; `mapping` creates the containers for them."""
        self._project = project
        self.rows: MutableMapping[str, dict[str, Any]] = mapping()
        self.places: MutableMapping[str, dict[str, tuple[str, int]]] = mapping()
        """By row key, then by family of indexes: the index that lists the row, and its score there."""
        self.dropped: MutableMapping[str, int] = mapping()
        """By key of a dropped row, the offset of the fact that dropped it."""
        self.offset = 0  # of the next record to fold

    def take(self, fact: Fact) -> None:
        """Fold one fact."""
        rows = self.rows
        places = self.places
        for op in self._project(fact):
            match op:
                case Put(key, fields):
                    rows[key] = {**rows.get(key, {}), **fields}
                    self.dropped.pop(key, None)
                case Rank(key, family, index, score):
                    rows.setdefault(key, {})
                    places[key] = places.get(key, {}) | {family: (index, score)}
                case Rescore(key, family, score) if family in places.get(key, ()):
                    index, _ = places[key][family]
                    places[key] |= {family: (index, score)}
                case Move(key) if key in places:
                    places[key] = {family: (op.rename(index), score) for family, (index, score) in places[key].items()}
                case Unrank(key, family) if key in places:
                    places[key] = {name: place for name, place in places[key].items() if name != family}
                case Drop(key):
                    self.rows.pop(key, None)
                    self.places.pop(key, None)
                    self.dropped[key] = fact.offset
                case _:  # the row has no such place
                    pass

    def take_records(self, records: Sequence[FactRecord]) -> None:
        """Fold the facts among these records."""
        for record in records:
            if record.key != CONTROL_KEY and record.value is not None:
                self.take(decode_fact(record, linked=False))
            self.offset = record.offset + 1

    def indexes(self) -> MutableMapping[str, tuple[int, int]]:
        """Return every index with the digest and the number of its members."""
        digests = SpillingDict[tuple[int, int]]()
        for key, places in self.places.items():
            for index, score in places.values():
                digest, size = digests.get(index, (0, 0))
                digests[index] = digest + digest_members([(score, key)]), size + 1
        return digests


async def compare(log: Facts, views: StoredViews, folded: FoldedViews, partition: int, differences: Differences) -> int:
    """Compare the stored views with the fold, and report differences; return the number of rows compared.

    1. Fold up to the checkpoint of the store, and compare everything.
    2. A differing row or index may have changed while it was read. Compare only those again, until the checkpoint does
       not move during a comparison.
    """
    checkpoint = await views.checkpoint(partition)
    if checkpoint is None:
        if folded.rows or await log.end(partition):
            differences.wrong(f"partition {partition}: there are facts, but no views")
        return 0
    if checkpoint.offset > await log.end(partition):
        differences.wrong(
            f"partition {partition}: the views are at offset {checkpoint.offset}, after the end of the log"
        )
        return 0

    await fold_to(log, folded, partition, checkpoint.offset)
    wrong_rows = await row_differences(views, folded, partition, rows=None)
    wrong_indexes = await _index_differences(views, folded, partition, names=None)

    for _ in range(_ATTEMPTS):
        if not wrong_rows and not wrong_indexes:
            break
        before = await views.checkpoint(partition)
        if before is None or before.offset < folded.offset:
            differences.wrong(f"partition {partition}: the checkpoint of the views has moved backwards")
            break
        await fold_to(log, folded, partition, before.offset)
        wrong_rows = await row_differences(views, folded, partition, sorted(wrong_rows))
        wrong_indexes = await _index_differences(views, folded, partition, sorted(wrong_indexes))
        if before == await views.checkpoint(partition):
            break

    for text in [*wrong_rows.values(), *wrong_indexes.values()]:
        differences.wrong(text)

    # Each fact below the checkpoint must also be in its lists of offsets.
    async for page in pages(log, partition, below=checkpoint.offset):
        for name in await views.find_unlisted(partition, locate(page)):
            differences.wrong(f"partition {partition}: the list {name} lacks facts below offset {page[-1].offset + 1}")
    return len(folded.rows)


async def fold_to(log: Facts, folded: FoldedViews, partition: int, offset: int) -> None:
    """Continue the fold up to an offset. Raises Malformed for a fact that cannot be read."""
    if folded.offset < offset:
        async for page in pages(log, partition, folded.offset, offset):
            folded.take_records(page)
            await asyncio.sleep(0)  # a log in a file never yields, so let other tasks run
        folded.offset = offset


async def row_differences(
    views: StoredViews, folded: FoldedViews, partition: int, rows: Sequence[str] | None
) -> dict[str, str]:
    """Return a sentence for each row that differs, by key. `rows` are the keys to compare, or None for all."""
    if rows is not None and not rows:
        return {}

    wrong: dict[str, str] = {}
    stored_keys = SpillingDict[None]()
    compared = 0
    async for row in views.rows(partition, rows):
        compared += 1
        if compared % _ROWS_AT_ONCE == 0:
            await asyncio.sleep(0)
        stored_keys[row.key] = None
        if text := _compare_row(row, folded):
            wrong[row.key] = text

    wanted_keys = folded.rows if rows is None else rows
    for key in wanted_keys:
        if key not in stored_keys and key in folded.rows:
            wrong[key] = f"row {key} is missing"
    return wrong


async def _index_differences(
    views: StoredViews, folded: FoldedViews, partition: int, names: Sequence[str] | None
) -> dict[str, str]:
    """Return a sentence for each index that differs, by name. `names` are those to compare, or None for all."""
    if names is not None and not names:
        return {}

    wrong: dict[str, str] = {}
    expected = folded.indexes()
    stored_names = SpillingDict[None]()
    async for index in views.indexes(partition, names):
        stored_names[index.name] = None
        digest, size = expected.get(index.name, (0, 0))
        if text := _compare_index(index, digest, size):
            wrong[index.name] = text

    wanted_names = expected if names is None else names
    for name in wanted_names:
        if name not in stored_names and name in expected:
            wrong[name] = f"index {name} is missing"
    return wrong


def _compare_row(row: StoredRow, folded: FoldedViews) -> str:
    """Return a sentence on how a stored row differs from the fold of the log, or "" if it does not."""
    expected_fields = folded.rows.get(row.key)
    if expected_fields is None:
        return f"row {row.key} exists, but should not according to the log"
    if row.said != canonical_json.text(expected_fields):  # the order of fields may differ, so compare the values
        stored_fields = row.fields
        if canonical_json.canonical(expected_fields) != canonical_json.canonical(stored_fields):
            fields = sorted(
                name
                for name in expected_fields.keys() | stored_fields.keys()
                if not _has_same_field(expected_fields, stored_fields, name)
            )
            return f"row {row.key} differs from the log in {', '.join(fields)}"
    if row.places != folded.places.get(row.key, {}):
        return f"row {row.key} has an index position that does not match the log"
    return ""


def _has_same_field(left: Mapping[str, Any], right: Mapping[str, Any], name: str) -> bool:
    return (
        name in left and name in right and canonical_json.canonical(left[name]) == canonical_json.canonical(right[name])
    )


def _compare_index(index: StoredIndex, digest: int, size: int) -> str:
    """Return a sentence on how an index differs from the expected digest and size, or "" if it does not."""
    if index.digest != digest:
        return f"index {index.name} has members that do not match the log"
    if index.size != size:
        return (
            f"index {index.name} reports its size as {index.size}, "
            f"but has {format_count(size, 'row')} according to the log"
        )
    if index.listed != bool(size):
        return f"the list of indexes has a wrong entry for {index.name}"
    return ""


class ExpectedVector(NamedTuple):
    """The expected properties of a memory's vector. `offset` is that of the fact that last set the text."""

    version: int
    scope: Scope
    content: str
    offset: int


@dataclass(frozen=True, slots=True)
class Memories:
    """The readable memories of a partition by id, and the removed ones with the offset of the fact that removed them.

    `offset` is where the fold ended. `messages` may have a vector, and need not.
    """

    wanted: Mapping[str, ExpectedVector]
    gone: Mapping[str, int]
    offset: int
    messages: Mapping[str, Scope]


def memories(folded: FoldedViews) -> Memories:
    """Return the memories in a fold."""
    expected_vectors = SpillingDict[ExpectedVector]()
    removal_offsets = SpillingDict[int]()
    messages = SpillingDict[Scope]()
    for key in folded.rows:
        if kind_of(key) == "message" and "agent" in (row := folded.rows[key]):
            messages[row["id"]] = Scope(key.rpartition("/message/")[0], row["agent"], row["invoker"])
        elif "/memory/" in key and "text_version" in (row := folded.rows[key]):
            # A memory's score in the family "changed" is a fact's offset.
            place = folded.places.get(key, {}).get("changed")
            if place is not None:
                _index, offset = place
                scope = Scope(key.rpartition("/memory/")[0], row["agent"], row["invoker"])
                expected_vectors[row["id"]] = ExpectedVector(row["text_version"], scope, row["content"], offset)

    removal_offsets.update((own_id(key), offset) for key, offset in folded.dropped.items())
    return Memories(expected_vectors, removal_offsets, folded.offset, messages)


async def compare_vectors(
    log: Facts,
    vectors: StoredVectors,
    memories: Mapping[int, Memories],
    differences: Differences,
    embeddings: EmbeddingCheck | None = None,
) -> int:
    """Compare an index with the memories of all partitions; return how many points were compared.

    With `embeddings`, each memory's text is embedded again, and compared with its vector. Mismatches are added to
    `differences`.
    """
    expected, unsettled = await _split_at_checkpoints(vectors, memories)

    # Each point takes its memory out of `expected`, which leaves the memories without a vector.
    compared = 0
    wrong: dict[str, str] = {}
    async for point in vectors.points():
        compared += 1
        if memory := expected.pop(point.id, None):
            if text := _compare_point(point, memory, vectors):
                wrong[point.id] = text
            elif embeddings is not None:
                embeddings.add(point, memory.content)
        elif point.id not in unsettled and (text := _compare_message_point(point, memories.values(), vectors)):
            wrong[point.id] = text

    if embeddings is not None:
        for identifier in embeddings.finish():
            wrong[identifier] = f"vector {identifier} does not match its memory's text"
    for identifier in expected:
        wrong[identifier] = f"memory {identifier} has no vector"

    if wrong:
        await _drop_changed_meanwhile(log, memories, wrong)
    for text in wrong.values():
        differences.wrong(text)
    return compared


async def _split_at_checkpoints(
    vectors: StoredVectors, memories: Mapping[int, Memories]
) -> tuple[MutableMapping[str, ExpectedVector], Container[str]]:
    """Return the vectors that the index must have, and the ids whose last change it may not have seen yet."""
    expected = SpillingDict[ExpectedVector]()
    unsettled = SpillingDict[None]()
    for partition, partition_memories in memories.items():
        checkpoint = await vectors.checkpoint(partition) or 0
        for identifier, memory in partition_memories.wanted.items():
            if memory.offset < checkpoint:
                expected[identifier] = memory
            else:
                unsettled[identifier] = None
        for identifier, removal_offset in partition_memories.gone.items():
            if removal_offset >= checkpoint:
                unsettled[identifier] = None
    return expected, unsettled


async def _drop_changed_meanwhile(log: Facts, memories: Mapping[int, Memories], wrong: dict[str, str]) -> None:
    """Remove from `wrong` the vectors that facts after the fold may have changed, which is no fault."""
    for partition, partition_memories in memories.items():
        async for page in pages(log, partition, partition_memories.offset):
            for record in page:
                for identifier in _list_changed(record):
                    wrong.pop(identifier, None)


def _list_changed(record: FactRecord) -> list[str]:
    """Return the ids of the memory or the message whose vector a fact may have added or changed."""
    return [own_id(record.headers.get(name, "")) for name in ("stream", "ce_subject")]


def _compare_message_point(point: StoredPoint, partitions: Iterable[Memories], vectors: StoredVectors) -> str:
    """Check a point that is no memory's, and so must be a message's. Return the fault as a sentence, or ""."""
    scope = next((partition.messages[point.id] for partition in partitions if point.id in partition.messages), None)
    if scope is None:
        return f"vector {point.id} exists, but according to the log there is no such memory or message"
    if (point.tenant, point.owner) != (scope.tenant, vectors.owner(scope, "message")):
        return f"vector {point.id} has a different owner than its message"
    return ""


def _compare_point(point: StoredPoint, memory: ExpectedVector, vectors: StoredVectors) -> str:
    """Return a sentence on how a point differs from its memory, or "" if it does not."""
    if point.version != memory.version:
        return (
            f"vector {point.id} was built from text version {point.version}, "
            f"but its memory has version {memory.version}"
        )
    if (point.tenant, point.owner) != (memory.scope.tenant, vectors.owner(memory.scope)):
        return f"vector {point.id} has a different owner than its memory"
    return ""
