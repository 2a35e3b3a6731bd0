"""Store message vectors in the vector index, and fetch only the cosines that can affect a ranking.

We fetch cosines for the nearest messages, the best keyword matches, and the neighbours of both. The ranking normalises
cosines over all of the owner's messages, so a sample represents the rest. Readers never keep vectors in memory.

A *place* is a message's index in the owner's table, and a *point* is its entry in the vector index.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.storage import Point, Scope, Span, Vectors
from mnemolog.projections.messages.table import NONE, Mask, MessageTable, Places, select_top
from mnemolog.projections.messages.vectors import NOT_COMPARED, Cosines, VectorQuery

_ALL_UP_TO_MESSAGES = 400
"""Histories up to this size are compared in full, because selecting candidates would not save any work."""
_NEAREST_MESSAGES = 128
_MOST_NEAREST_MESSAGES = 2_048
"""The upper limit when a nearest-neighbour search is widened."""
_BEST_BY_WORDS = 96
_NEWEST_MESSAGES = 16
_WITH_NEIGHBOURS = 24
"""The number of top messages in each ranking whose neighbours also become candidates."""
_SAMPLE_MESSAGES = 64
_MOST_NAMED_MESSAGES = 5_000
"""The maximum number of ids sent to the index when searching a conversation or a period. The newest are used."""
_FIRST_PAGE_MESSAGES = 64
_PAGE_MESSAGES = 2_000
_PLACE_BYTES = 80
"""The approximate memory size of an entry in `_Points._places`."""


class IndexedVectors:
    """Implements `MessageVectors`. The `Indexer` of the same index removes the vectors of erased messages."""

    def __init__(self, index: Vectors) -> None:
        self._index = index

    async def find_stored(self, partition: int, tenant: str, identifiers: Sequence[str]) -> Collection[str]:
        """Return the subset of `identifiers` whose messages have vectors."""
        del partition, tenant  # Not needed, since ids are globally unique.
        return set(await self._index.find_stored(identifiers))

    async def add(self, partition: int, points: Sequence[Point]) -> None:
        """Store vectors, unless their messages were removed from the index meanwhile."""
        await self._index.apply(partition, points, (), None)

    def open_table(self, partition: int, scope: Scope, table: MessageTable, spans: Mapping[Span, slice]) -> _Points:
        """Return the vectors of an owner's table."""
        del partition, spans
        return _Points(self._index, scope, table)


class _Points:
    """Implements `TableVectors` with requests to the index."""

    def __init__(self, index: Vectors, scope: Scope, table: MessageTable) -> None:
        self._index = index
        self._scope = scope
        self._table = table
        self._places: dict[str, int] = {}

    @property
    def size(self) -> int:
        return _PLACE_BYTES * len(self._places)

    async def has_any(self) -> bool:
        await self.find_embedded()
        return bool(self._table.embedded.any())

    async def find_embedded(self) -> None:
        """Mark the messages that have vectors, newest first, stopping early if a count settles the rest."""
        embedded = self._table.embedded
        unmarked = np.flatnonzero(~embedded)[::-1]
        page_size = _FIRST_PAGE_MESSAGES
        while len(unmarked):
            stored = await self._index.find_stored(self._list_ids(unmarked[:page_size]))
            embedded[self._find_places(stored)] = True
            unmarked = unmarked[page_size:]
            if not len(unmarked):
                return

            # Compare counts to stop early if either all or none of the remaining messages have vectors.
            unexplained = await self._index.count_messages(self._scope) - np.count_nonzero(embedded)
            if unexplained >= len(unmarked):
                embedded[unmarked] = True
            if not 0 < unexplained < len(unmarked):
                return
            page_size = _PAGE_MESSAGES

    async def compare(self, query: VectorQuery) -> Cosines:
        """Fetch cosines for every embedded message in a small table, or for candidates and a sample in a large one.

        The sample's mean and variance are used as estimates for the messages that are not compared.
        """
        table = self._table
        vectors = query.list_vectors()
        places = sample = np.flatnonzero(table.embedded)
        if len(places) > _ALL_UP_TO_MESSAGES:
            nearest = await self._find_nearest(vectors[0])
            # The seed is fixed, so that a repeated search gives the same scores.
            sample = np.setdiff1d(np.random.default_rng(0).choice(places, _SAMPLE_MESSAGES, replace=False), nearest)
            places = np.union1d(sample, await self._choose_candidates(query, nearest))

        ids = self._list_ids(places)
        answers = await asyncio.gather(
            *(self._index.compare_messages(self._scope, vector, len(ids), ids) for vector in vectors)
        )
        # Row 0 holds the scores for the weighted query vector, and the last row those for the plain vector.
        cosines = np.full((len(vectors), len(table)), np.nan)
        for row, answer in zip(cosines, answers, strict=True):
            row[self._find_places(answer)] = list(answer.values())

        compared = ~np.isnan(cosines).any(axis=0)
        if not compared[places].all():  # Some vectors are missing from the index, so reset the `embedded` flags.
            table.embedded[:] = compared

        sample = sample[compared[sample]]
        sample_cosines = cosines[:, sample] if len(sample) else np.zeros((1, 1))
        hidden_share = float(np.mean(~compared[table.embedded])) if compared.any() else 0.0
        return Cosines(
            np.where(compared, cosines[0], sample_cosines[0].mean()),
            np.where(compared, cosines[-1], NOT_COMPARED),
            hidden_variance=float(sample_cosines[0].var()) * hidden_share,
            hidden_mean=float(sample_cosines[-1].mean()),
        )

    async def project(self, places: Places, directions: NDArray[np.float32]) -> NDArray[np.float32]:
        ids = self._list_ids(places)
        # The index returns only cosines. For a unit vector, the product is the cosine times the direction's length.
        lengths = np.linalg.norm(directions, axis=1).clip(min=np.finfo(np.float32).tiny)
        units = (directions / lengths[:, None]).tolist()
        answers = await asyncio.gather(
            *(self._index.compare_messages(self._scope, unit, len(ids), ids) for unit in units)
        )
        cosines = [[answer.get(identifier, np.nan) for answer in answers] for identifier in ids]
        products: NDArray[np.float32] = np.array(cosines, np.float32) * lengths
        return products

    async def find_best(self, places: Places, directions: NDArray[np.float32], count: int) -> Places:
        async def find(direction: Sequence[float]) -> Places:
            top = 3 * count  # Fetch extra results, because the index cannot filter by speaker.
            while True:
                answer = await self._index.compare_messages(self._scope, direction, top)
                best = np.array(self._find_places(answer), np.intp)
                best = best[np.isin(best, places)]
                if len(best) >= count or len(answer) < top or top >= _MOST_NEAREST_MESSAGES:
                    return best[:count]
                top *= 4

        return np.concatenate(await asyncio.gather(*map(find, directions.tolist())))

    async def read_tokens(self, places: Sequence[int]) -> dict[int, bytes]:
        tokens = await self._index.read_tokens(self._list_ids(places))
        return dict(zip(self._find_places(tokens), tokens.values(), strict=True))

    async def _choose_candidates(self, query: VectorQuery, nearest: Places) -> Places:
        """Select the embedded messages that may rank highly, and any neighbours that could raise their scores."""
        table = self._table
        by_words = select_top(np.where(query.wanted & (query.words > 0), query.words, -np.inf), _BEST_BY_WORDS)
        newest = select_top(np.where(query.wanted & ~table.by_assistant, table.time, -np.inf), _NEWEST_MESSAGES)
        rankings = [nearest, by_words, newest]
        # If the filter is narrow, also search within it, since the overall top results could miss it entirely.
        parts = [part for part in (query.wanted, query.wanted & query.in_period) if 0 < part.sum() < len(table) / 2]
        rankings += [await self._find_nearest(query.list_vectors()[0], part) for part in parts]

        neighbours = [table.neighbours[:, ranking[:_WITH_NEIGHBOURS]].ravel() for ranking in rankings]
        places = np.unique(np.concatenate([*rankings, *neighbours]))
        candidates: Places = places[(places != NONE) & table.embedded[places]]
        return candidates

    async def _find_nearest(self, vector: Sequence[float], mask: Mask | None = None) -> Places:
        """Return the nearest messages, best first."""
        ids = None if mask is None else self._list_ids(np.flatnonzero(mask)[-_MOST_NAMED_MESSAGES:])
        top = _NEAREST_MESSAGES
        while True:
            answer = await self._index.compare_messages(self._scope, vector, top, ids)
            places = np.array(self._find_places(answer), np.intp)
            text_count = len(set(self._table.text_number[places].tolist()))
            if len(answer) < top or 2 * text_count >= _NEAREST_MESSAGES or top >= _MOST_NEAREST_MESSAGES:
                return places
            top *= 4  # Duplicates of one message have crowded out the others, so widen the search.

    def _find_places(self, identifiers: Collection[str]) -> list[int]:
        """Return the table positions of these ids, skipping unknown ones, since the index may be ahead of the table."""
        known_count = len(self._places)
        self._places.update(zip(self._table.ids[known_count:], range(known_count, len(self._table)), strict=True))
        return [self._places[identifier] for identifier in identifiers if identifier in self._places]

    def _list_ids(self, places: Places | Sequence[int]) -> list[str]:
        return [self._table.ids[place] for place in places]
