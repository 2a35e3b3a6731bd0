"""Compare the vector index with the memories in a fold of the log.

Each readable memory must have exactly one vector, made from its newest text, and any other vector must belong to a
message. A change after the index's checkpoint is not a difference, but counts as *unindexed* until the index shows it.
Changes after the fold are ignored. A *point* is an entry of the vector index.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, MutableMapping
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from mnemolog.audit.log_reader import Differences, Facts, FilteredReader, pages
from mnemolog.audit.verification.lag import wait_until
from mnemolog.audit.verification.spilling import SpillingDict
from mnemolog.audit.verification.stores import FoldedViews, Project
from mnemolog.domain.ports.audit import OnProgress, StoredPoint, StoredVectors, ignore_progress
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.streams import kind_of, own_id

if TYPE_CHECKING:
    from mnemolog.audit.verification.embeddings import EmbeddingCheck

_REPORT_EVERY = 1_000


class VectorCounts(NamedTuple):
    """The number of points compared, and the number of changes that have not been indexed yet."""

    compared: int
    unindexed: int


class ExpectedVector(NamedTuple):
    """The expected properties of a memory's vector. `offset` locates the fact that last set the text."""

    version: int
    scope: Scope
    content: str
    offset: int


@dataclass(frozen=True, slots=True)
class Memories:
    """The readable memories of a partition by id, and the offsets at which memories and messages were removed.

    `offset` is where the fold ended. Vectors are optional for `messages`.
    """

    wanted: Mapping[str, ExpectedVector]
    gone: Mapping[str, int]
    offset: int
    messages: Mapping[str, Scope]

    def find_last_change(self, identifier: str) -> int:
        """Return the offset of the fact that last set or removed an item's text, or -1 if there is none."""
        memory = self.wanted.get(identifier)
        return memory.offset if memory else self.gone.get(identifier, -1)


def memories(folded: FoldedViews) -> Memories:
    """Extract the memories from the folded views."""
    expected_vectors = SpillingDict[ExpectedVector]()
    removal_offsets = SpillingDict[int]()
    messages = SpillingDict[Scope]()
    for key in folded.rows:
        if kind_of(key) == "message" and "agent" in (row := folded.rows[key]):
            messages[row["id"]] = Scope(key.rpartition("/message/")[0], row["agent"], row["invoker"])
        elif "/memory/" in key and "text_version" in (row := folded.rows[key]):
            # In the "changed" index family, a memory's score is the offset of its last change.
            place = (folded.places[key] or {}).get("changed")
            if place is not None:
                _index, offset = place
                scope = Scope(key.rpartition("/memory/")[0], row["agent"], row["invoker"])
                expected_vectors[row["id"]] = ExpectedVector(row["text_version"], scope, row["content"], offset)

    removal_offsets.update(
        (own_id(key), offset) for key, offset in folded.dropped.items() if kind_of(key) in {"memory", "message"}
    )
    return Memories(expected_vectors, removal_offsets, folded.offset, messages)


async def fold_memories(log: Facts, partition: int, offset: int, project: Project, on_progress: OnProgress) -> Memories:
    """Rebuild a partition's memories from its facts, up to an offset.

    The facts of sessions are skipped, because they never change a memory.
    """
    folded = FoldedViews(project)
    others = FilteredReader(log, lambda record: kind_of(record.headers.get("stream", "")) != "session")
    async for page in pages(others, partition, 0, offset, on_progress):
        folded.take_records(page)
    folded.offset = offset
    return memories(folded)


async def wait_for_index(vectors: StoredVectors, memories: Mapping[int, Memories], seconds: float) -> None:
    """Wait up to `seconds` for the index to catch up with the last change in the fold."""
    last_offsets = {
        partition: max(chain((memory.offset for memory in folded.wanted.values()), folded.gone.values()), default=-1)
        for partition, folded in memories.items()
    }

    async def has_caught_up() -> bool:
        return all([(await vectors.checkpoint(partition) or 0) > last for partition, last in last_offsets.items()])

    await wait_until(has_caught_up, seconds)


async def compare_vectors(
    log: Facts,
    vectors: StoredVectors,
    memories: Mapping[int, Memories],
    differences: Differences,
    embeddings: EmbeddingCheck | None = None,
    on_progress: OnProgress = ignore_progress,
) -> VectorCounts:
    """Compare an index with the memories of all partitions, and add the mismatches to `differences`.

    With `embeddings`, each memory's text is embedded again, and compared with its vector.
    """
    checkpoints = {partition: await vectors.checkpoint(partition) or 0 for partition in memories}
    expected = SpillingDict[ExpectedVector]()
    for partition_memories in memories.values():
        expected.update(partition_memories.wanted)

    # Each point removes its memory from `expected`, so only memories without a vector remain.
    compared = 0
    wrong = SpillingDict[str]()
    async for point in vectors.points():
        compared += 1
        if compared % _REPORT_EVERY == 0:
            on_progress("compare vectors", compared, 0)
        if memory := expected.pop(point.id, None):
            if text := _compare_point(point, memory, vectors):
                wrong[point.id] = text
            elif embeddings is not None:
                embeddings.add(point, memory.content)
        elif text := _compare_message_point(point, memories.values(), vectors):
            wrong[point.id] = text

    if embeddings is not None:
        for identifier in embeddings.finish():
            wrong[identifier] = f"vector {identifier} does not match its memory's text"
    for identifier in expected:
        wrong[identifier] = f"memory {identifier} has no vector"

    if wrong:
        await _drop_changed_meanwhile(log, memories, wrong)
    unindexed = 0
    for identifier, text in wrong.items():
        if any(folded.find_last_change(identifier) >= checkpoints[number] for number, folded in memories.items()):
            unindexed += 1
        else:
            differences.wrong(text)
    return VectorCounts(compared, unindexed)


async def _drop_changed_meanwhile(
    log: Facts, memories: Mapping[int, Memories], wrong: MutableMapping[str, str]
) -> None:
    """Remove vectors from `wrong` if facts after the fold may have changed them."""
    for partition, partition_memories in memories.items():
        async for page in pages(log, partition, partition_memories.offset):
            for record in page:
                for identifier in _list_changed(record):
                    wrong.pop(identifier, None)


def _list_changed(record: FactRecord) -> list[str]:
    return [own_id(record.headers.get(name, "")) for name in ("stream", "ce_subject")]


def _compare_message_point(point: StoredPoint, partitions: Iterable[Memories], vectors: StoredVectors) -> str:
    scope = next((partition.messages[point.id] for partition in partitions if point.id in partition.messages), None)
    if scope is None:
        return f"vector {point.id} exists, but according to the log there is no such memory or message"
    if (point.tenant, point.owner) != (scope.tenant, vectors.owner(scope, "message")):
        return f"vector {point.id} has a different owner than its message"
    return ""


def _compare_point(point: StoredPoint, memory: ExpectedVector, vectors: StoredVectors) -> str:
    if point.version != memory.version:
        return (
            f"vector {point.id} was built from text version {point.version}, "
            f"but its memory has version {memory.version}"
        )
    if (point.tenant, point.owner) != (memory.scope.tenant, vectors.owner(memory.scope)):
        return f"vector {point.id} has a different owner than its memory"
    return ""
