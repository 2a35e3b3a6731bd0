"""An index of a user's stored entities, so that each part of an export resolves references without a full scan.

1. A directory maps a fingerprint to the related ids. It holds no texts and no state: a planner reads the rows, and so
   sees changes and erasures.
2. It is cached briefly after each part. The next part only reads the rows that any gateway has stored since then.

A *fingerprint* consists of the bits that an exported id shares with its local id (`ids.py`). A *part* is the portion of
an export that is sent in one request.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import cast

from mnemolog.domain.aggregates.readings import get_first_message
from mnemolog.domain.ports.queries import MemoryRow, MessageRow, list_pieces
from mnemolog.domain.values.ids import slot_in
from mnemolog.domain.values.streams import kind_of, own_id
from mnemolog.projections.person_records import Bookmarks, RecordFinder
from mnemolog.projections.views import keys
from mnemolog.service.imports.ids import get_fingerprint

_MAX_PASSES = 20
_MAX_PEOPLE = 8
_KEPT_SECONDS = 10.0
"""The cache lifetime: long enough for the next part to arrive, but short because the user may be erased meanwhile."""


def name_key(agent: str, key: str) -> str:
    """Return the name under which the memories with this key are indexed."""
    return f"{agent} {key}"


class Shelf:
    """A multimap from the fingerprints of names to the ids of one kind of entity."""

    def __init__(self) -> None:
        self._ids: dict[int, list[str]] = defaultdict(list)

    def file(self, identifier: str, names: Iterable[str]) -> None:
        """Index an id under these names."""
        for name in names:
            ids = self._ids[get_fingerprint(name)]
            if identifier not in ids:
                ids.append(identifier)

    def find(self, names: Iterable[str]) -> set[str]:
        """Return the ids indexed under any of these names."""
        return {identifier for name in names for identifier in self._ids.get(get_fingerprint(name), ())}


class Directory:
    """The index of one user's entities. Each entity is indexed under its own id.

    Memories are also indexed under their lineage, piece and key, and messages under their pieces. A piece is named by
    its first message.
    """

    def __init__(self, finder: RecordFinder, tenant: str, user: str) -> None:
        self._finder = finder
        self._tenant = tenant
        self._user = user
        self._bookmarks: Bookmarks = {}  # how far each index has been read
        self._own_spaces: set[str] = set()
        self.memories, self.messages, self.spaces, self.sessions = Shelf(), Shelf(), Shelf(), Shelf()

    async def read_records(self) -> None:
        """Index the new memories and messages.

        One command can store both kinds, so we alternate between them until nothing new appears, up to `_MAX_PASSES`
        times.
        """
        await self._read_memories()
        for _ in range(_MAX_PASSES):
            async for row in self._finder.scan_new(self._name_index("messages"), self._bookmarks):
                pieces = list_pieces(cast("MessageRow", row))
                self.messages.file(row["id"], [row["id"], *map(get_first_message, pieces)])
            if not await self._read_memories():
                return

    async def read_spaces(self) -> None:
        """Read the user's spaces with their sessions, and the sessions in which the user takes part."""
        async for trace in self._finder.scan_new(keys.traces(self._tenant, "user", self._user), self._bookmarks):
            identifier = own_id(trace["stream"])
            is_space = kind_of(trace["stream"]) == "space"
            (self.spaces if is_space else self.sessions).file(identifier, [identifier])
            if is_space:
                self._own_spaces.add(identifier)

        for space in self._own_spaces:
            index = keys.traces(self._tenant, "space", space)
            async for trace in self._finder.scan_new(index, self._bookmarks, slot_in(space)):
                identifier = own_id(trace["stream"])
                self.sessions.file(identifier, [identifier])

    async def _read_memories(self) -> bool:
        has_new = False
        for kind in ("memories", "retired"):
            async for row in self._finder.scan_new(self._name_index(kind), self._bookmarks):
                self.memories.file(row["id"], _list_names(cast("MemoryRow", row)))
                has_new = True
        return has_new

    def _name_index(self, kind: str) -> str:
        return keys.by_invoker(kind, self._tenant, self._user)


def _list_names(memory: MemoryRow) -> Iterator[str]:
    yield memory["id"]
    if "key" in memory:
        yield name_key(memory["agent"], memory["key"])
    if "learned" in memory:
        yield memory["learned"]["lineage"]
        yield get_first_message(memory["learned"]["piece"])


class Directories:
    """A cache of the directories of users who are being imported. It belongs to one event loop."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, str], tuple[Directory, asyncio.TimerHandle]] = {}

    @contextmanager
    def use(self, finder: RecordFinder, tenant: str, user: str) -> Iterator[Directory]:
        """Provide a user's directory while one part is imported, then cache it.

        Concurrent imports get separate directories.
        """
        person = tenant, user
        directory = self._take(person) or Directory(finder, tenant, user)
        yield directory

        # A concurrent import may have cached its own directory meanwhile. Drop that one, with its timer.
        self._take(person)
        self._kept[person] = directory, asyncio.get_running_loop().call_later(_KEPT_SECONDS, self._take, person)
        if len(self._kept) > _MAX_PEOPLE:
            self._take(next(iter(self._kept)))

    def _take(self, person: tuple[str, str]) -> Directory | None:
        if person not in self._kept:
            return None
        directory, timer = self._kept.pop(person)
        timer.cancel()
        return directory
