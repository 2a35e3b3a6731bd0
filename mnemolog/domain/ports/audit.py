"""The ports of an audit: reading the stores to compare them with the log, and answering questions about the past.

Answers are JSON and contain only data of the tenant that asks. Only the operator may ask about all tenants.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.search import PastMoment
from mnemolog.domain.ports.storage import Checkpoint, PointKind, Scope
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.view_ops import Append

Places = Mapping[str, tuple[str, int]]


class StoredRow(NamedTuple):
    """A row as it is stored. `said`: its fields, or their JSON text as stored. `places`: its index places by family.

    A JSON text that is equal to the expected one need not be parsed.
    """

    key: str
    said: Mapping[str, Any] | str
    places: Places

    @property
    def fields(self) -> Mapping[str, Any]:
        """The row's fields. Raises ValueError if the text is not valid JSON."""
        if isinstance(self.said, Mapping):
            return self.said
        fields: Mapping[str, Any] = canonical_json.reread(self.said)
        return fields


class StoredIndex(NamedTuple):
    """An index as it is stored: the digest of its members, its recorded size, and whether its name can be found."""

    name: str
    digest: int
    size: int
    listed: bool = True


def digest_members(members: Iterable[tuple[int, str]]) -> int:
    """Return a digest of (score, key) pairs, valid within this process. The digests of parts add up to the whole's."""
    return sum(hash(f"{score} {key}") for score, key in members)


class StoredViews(Protocol):
    """Everything that a store has for a partition. `only` names what to read; None reads everything."""

    async def checkpoint(self, partition: int) -> Checkpoint | None:
        """Return how far the views have come."""
        ...

    def rows(self, partition: int, only: Sequence[str] | None = None) -> AsyncIterator[StoredRow]:
        """Yield rows with their places."""
        ...

    def indexes(self, partition: int, only: Sequence[str] | None = None) -> AsyncIterator[StoredIndex]:
        """Yield indexes with their members."""
        ...

    async def find_unlisted(self, partition: int, expected: Sequence[Append]) -> Sequence[str]:
        """Return the names of the lists that lack some of these fact offsets."""
        ...


class StoredPoint(NamedTuple):
    """A vector as it is stored in an index; `owner` is the scope in that index's own notation."""

    id: str
    version: int
    tenant: str
    owner: str
    vector: Sequence[float]


class StoredVectors(Protocol):
    """Everything that a vector index has stored."""

    async def checkpoint(self, partition: int) -> int | None:
        """Return the next fact offset to index."""
        ...

    def points(self) -> AsyncIterator[StoredPoint]:
        """Yield all points of all partitions."""
        ...

    async def count_stored(self, identifiers: Sequence[str]) -> int:
        """Count the points with these ids."""
        ...

    def owner(self, scope: Scope, kind: PointKind = "memory") -> str:
        """Return a scope in this index's notation."""
        ...

    async def close(self) -> None:
        """Close the index."""
        ...


class Integrity(NamedTuple):
    """When the log and the views were last found complete (µs), and the number of known differences in each.

    `mend` says how to repair views that differ.
    """

    whole: int | None
    views: int = 0
    facts: int = 0
    mend: str = ""


OnProgress = Callable[[str, int, int], None]
"""Called with (current step, amount done, total or 0 if unknown), from any thread: for a progress bar."""


def ignore_progress(_what: str, _done: int, _whole: int) -> None:
    """Report no progress."""


class InvalidQuestion(MnemologError):
    """The question is not valid; the text says how to ask."""


@dataclass(frozen=True, slots=True)
class AuditQuestion:
    """Which data of a tenant: a stream (its name or an id in it), an owner or a command. If none is given, all data.

    Without a tenant, a stream or a command is looked for in all of them.
    """

    tenant: str | None
    stream: str | None = None
    agent: str | None = None
    invoker: str | None = None
    command: str | None = None


Earlier = dict[tuple[str, str], list[Json]]
"""Replaced values, oldest first, by id and by subject: each with the fields' names, and `until` when they applied."""


class Audits(Protocol):
    """Questions about the past, answered from the log. Raises InvalidQuestion if a question is not valid."""

    async def history(self, question: AuditQuestion, on_progress: OnProgress = ignore_progress) -> Json:
        """Return `entries`, oldest first, and the number of streams whose owner is no longer known."""
        ...

    async def state(self, question: AuditQuestion, as_of: str, on_progress: OnProgress = ignore_progress) -> Json:
        """Return `rows` as they were at a time or position, their `keys`, and what has been `erased` since then."""
        ...

    async def search(
        self,
        scope: Scope,
        query: str,
        threshold: float,
        top: int,
        as_of: str,
        on_progress: OnProgress = ignore_progress,
    ) -> Json:
        """Rank a scope's memories as they were then, by exact search. Also return the `model` and what was `erased`."""
        ...

    def open_past(self, scope: Scope, as_of: str) -> PastMoment:
        """Return a reader of a scope's memories at a moment."""
        ...

    async def find_written(
        self, tenant: str, actor: str, period: range, slots: Collection[int] | None
    ) -> Sequence[str]:
        """Return the subjects of an actor's writes to memories and messages in a period (µs), in some slots or all."""
        ...

    async def read_memories(self, tenant: str, ids: Collection[str]) -> Mapping[str, Sequence[Fact]]:
        """Return all facts of these memories by id, without the memories that are deleted by now."""
        ...

    async def read_earlier_values(self, tenant: str, ids: Collection[str]) -> Earlier:
        """Return what memories, spaces, sessions and their events said before they were changed."""
        ...


class Receipts(Protocol):
    """Looks for what erasures have left in the files. Raises Unavailable."""

    async def find_remains(self, tenant: str, identifier: str) -> tuple[int, Sequence[Json], Sequence[str]]:
        """Return the number of rows that are left, the remains in all places, and the places that could not be read."""
        ...

    async def receipt(self, tenant: str, identifier: str) -> Json | None:
        """Return the signed receipt of what has this id, or None if nothing of it was erased."""
        ...


ProveErasure = Callable[[str, int | None], Awaitable[tuple[Json, Sequence[str]]]]
"""(stream or id, event): returns the signed receipt, and the places that could not be searched, with their paths."""
