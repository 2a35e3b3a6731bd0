"""Search by words and by metadata: the terms and metadata of the memories of the owners that are being searched.

1. The first search loads an owner's stored blocks. Each later search checks whether a memory has changed, and reads
   only those. If one was removed, the blocks are loaded again: nothing of it stays in memory.
2. If a memory is removed and no search follows, its owner is dropped from the cache.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from mnemolog.domain.ports.storage import Row, Scope, Store
from mnemolog.domain.values.conditions import Condition
from mnemolog.projections.owner_cache import OwnerCache
from mnemolog.projections.views import keys
from mnemolog.projections.words.blocks import BlockShelf, Entry, Fields
from mnemolog.projections.words.metadata import Meeting, Metadata
from mnemolog.projections.words.scoring import Scores, TermIndex, make_postings
from mnemolog.projections.words.terms import hash_text

_FIRST, _FEW = 8, 500
"""How many changed memories are looked for at first, and at most: with more, the blocks are loaded again."""
_SUMMARY = ("id", "text_version", "metadata", "created", "updated", "retired")


class TextVersion(NamedTuple):
    """The id of a memory, and the version of the fact that set its text."""

    id: str
    version: int


class WordMatches(NamedTuple):
    """An owner's texts, the score of each for a query, and whether it meets a condition, if any.

    `names` and `places` may grow later: only texts with a score were searched. Replaced texts are still in `names`.
    `identical` are the positions of the texts that equal the query.
    """

    names: Sequence[TextVersion]
    places: Mapping[str, int]
    scores: Scores
    texts: TermIndex
    meeting: Meeting | None = None
    identical: Sequence[int] = ()

    def place(self, name: tuple[str, int]) -> int | None:
        """Return the position of a text, or None."""
        place = self.places.get(name[0], len(self.scores))
        return place if place < len(self.scores) and self.names[place] == name else None


class Unchanged(NamedTuple):
    """Today's `matches`, which of its texts are as they were at a time, and the ids of those changed since."""

    matches: WordMatches
    kept: Meeting
    changed: set[str]


class _State(NamedTuple):
    """Changes whenever the memories do: a new or changed one raises `newest`, a removed one lowers `many`."""

    newest: int
    many: int


_UNREAD = _State(-1, -1)


def _summarise(row: Row) -> Row:
    """Return what a search needs of a memory besides its terms."""
    return {name: row[name] for name in _SUMMARY if name in row} | {"hash": hash_text(row["content"])}


def make_block_fields(rows: Sequence[Row]) -> Fields:
    """Return what a block keeps of consecutive memories."""
    return {"memories": [_summarise(row) for row in rows], **make_postings([row["content"] for row in rows])}


class _Memories:
    """The terms and metadata of some memories, by position."""

    def __init__(self, blocks: Sequence[Fields] = ()) -> None:
        self.names: list[TextVersion] = []
        self.places: dict[str, int] = {}
        self.texts = TermIndex(blocks)
        self.metadata = Metadata([])
        self._retired: set[int] = set()
        self._replaced: list[int] = []
        self._hashes, self._created, self._updated = np.zeros((3, 0), np.int64)
        for block in blocks:
            # A memory that changed while the blocks were read is in two of them.
            self.register(self.find_known(block["memories"]), (), block["memories"])

    def find_known(self, rows: Sequence[Row]) -> dict[int, Row]:
        """Return those of these memories that are here already, by position."""
        return {self.places[row["id"]]: row for row in rows if row["id"] in self.places}

    def register(self, changed: Mapping[int, Row], same_text: Collection[int], added: Sequence[Row]) -> None:
        """Note the changes of some memories, by position, and list those whose texts were added, by their summaries."""
        metadata = {at: row.get("metadata") if at in same_text else None for at, row in changed.items()}
        self.metadata.change(metadata, [row.get("metadata") for row in added])
        self._updated[list(changed)] = [row.get("updated", 0) for row in changed.values()]
        self._hashes = np.append(self._hashes, np.array([row["hash"] for row in added], np.int64))
        self._created = np.append(self._created, np.array([row.get("created", 0) for row in added], np.int64))
        self._updated = np.append(self._updated, np.array([row.get("updated", 0) for row in added], np.int64))
        for place in changed:
            if place not in same_text:
                self._replaced.append(place)
                self.texts.drop(place)
        for row in added:
            self.places[row["id"]] = len(self.names)
            self.names.append(TextVersion(row["id"], row["text_version"]))
        self._retired -= changed.keys()
        self._retired |= {self.places[row["id"]] for row in (*changed.values(), *added) if row.get("retired")}

    def match(self, query: str, where: Condition | None, *, current: bool = False) -> WordMatches:
        """Return the score of each text for a query, and which meet a condition and, if asked, are `current`."""
        meeting = None if where is None else self.metadata.match_condition(where)
        if current and self._retired:  # after a large undo they would otherwise crowd out the candidates
            meeting = np.ones(len(self.names), np.bool_) if meeting is None else meeting.copy()
            meeting[list(self._retired)] = False
        identical = np.flatnonzero((self._hashes == hash_text(query)) & (True if meeting is None else meeting))
        return WordMatches(self.names, self.places, self.texts.scores(query), self.texts, meeting, identical.tolist())

    def find_unchanged(self, query: str, where: Condition | None, time: int) -> Unchanged:
        """Return what a search at an earlier time (µs) can use."""
        kept = self._updated <= time
        changed = {self.names[at].id for at in np.flatnonzero(~kept & (self._created <= time))}
        kept[self._replaced] = False
        matches = self.match(query, where)._replace(
            names=self.names.copy(), places=self.places.copy(), texts=self.texts.keep(kept)
        )
        return Unchanged(matches, kept, changed)


class _Owner:
    """Keeps one owner's memories up to date."""

    def __init__(self, store: Store, partition: int, scope: Scope) -> None:
        self._store = store
        self._partition = partition
        self._index = keys.index("changed", *scope)
        self._turn = asyncio.Lock()
        self._state = _UNREAD
        self._memories = _Memories()

    async def is_valid(self) -> bool:
        """Return whether it is certain that no memory was removed since the texts were read."""
        if self._turn.locked():  # a search is reading them; dropping its work would make the next one as slow
            return True
        async with self._turn:
            return await self._is_current() or await self._read_changes() is not None

    async def _is_current(self) -> bool:
        """Return whether nothing has changed since the texts were read."""
        newest = await self._store.page(self._partition, self._index, limit=1, newest_first=True)
        count = await self._store.count(self._partition, self._index)
        return self._state == _State(newest[0][0] if newest else -1, count)

    async def refresh(self) -> _Memories:
        """Read what has changed. Use the result before the next `await`."""
        async with self._turn:
            if not await self._is_current():
                await self._read()
            return self._memories

    async def _read(self) -> None:
        """Read what has changed. If a memory was removed, if it is too much, or if most are replaced, load all."""
        memories = self._memories
        worn = len(memories.names) > 2 * len(memories.places) + _FEW
        fresh = None if worn else await self._read_changes()
        newest = self._state.newest
        self._state = _UNREAD  # if this search is cancelled, the next one loads all
        if fresh is None:
            self._memories = _Memories()
            blocks, fresh = await BlockShelf(self._store, self._partition, self._index).load_words(make_block_fields)
            fields = [block.fields for block in blocks]
            memories = self._memories = await asyncio.to_thread(_Memories, fields) if blocks else _Memories()
            newest = blocks[-1].span.last if blocks else -1
        rows = list({row["id"]: row for _, _, row in fresh}.values())  # One may have changed between two pages.
        known = memories.find_known(rows)
        same = {at for at, row in known.items() if memories.names[at].version == row["text_version"]}
        added = [row for row in rows if memories.places.get(row["id"]) not in same]
        if added:
            await asyncio.to_thread(memories.texts.add, [row["content"] for row in added])
        memories.register(known, same, [_summarise(row) for row in added])
        self._state = _State(fresh[-1][0] if fresh else newest, len(memories.places))

    async def _read_changes(self) -> Sequence[Entry] | None:
        """Return what has changed since the last read, oldest first; None if it is too much, or after a removal."""
        more = await self._store.count(self._partition, self._index) - self._state.many
        if self._state == _UNREAD or more < 0:
            return None
        most = 2 * more + _FIRST
        while most <= _FEW:
            rows = await self._store.page(self._partition, self._index, limit=most, newest_first=True)
            fresh = [entry for entry in rows if entry[0] > self._state.newest]
            if len(fresh) < most:
                added = sum(row["id"] not in self._memories.places for _, _, row in fresh)
                return fresh[::-1] if added == more else None
            most *= 4
        return None

    @property
    def size(self) -> int:
        """The number of bytes in memory, about."""
        memories = self._memories
        return memories.texts.size + memories.metadata.size


class WordSearch:
    """Searches by words; belongs to one event loop."""

    def __init__(self, store: Store, cache_bytes: int = 64 << 20) -> None:
        """`store` has the views with the texts."""
        self._store = store
        self._owners = OwnerCache[_Owner](store, cache_bytes)

    @property
    def size(self) -> int:
        """The number of bytes in memory, about."""
        return self._owners.size

    async def search(self, partition: int, scope: Scope, query: str, where: Condition | None = None) -> WordMatches:
        """Return the score of each text of a scope for a query, and which meet a condition."""
        return (await self._refresh(partition, scope)).match(query, where, current=True)

    async def find_unchanged(
        self, partition: int, scope: Scope, query: str, where: Condition | None, time: int
    ) -> Unchanged:
        """Return what a search at an earlier time (µs) can use of the memories as they are now."""
        return (await self._refresh(partition, scope)).find_unchanged(query, where, time)

    async def _refresh(self, partition: int, scope: Scope) -> _Memories:
        async with self._owners.use(partition, scope, lambda: _Owner(self._store, partition, scope)) as owner:
            return await owner.refresh()
