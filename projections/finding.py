"""Search the memories of one owner by meaning and by words.

1. A memory's score is the mean of four numbers: its similarity to the query, how many of the query's words it
   contains, and its rank in each of the two lists. Without the ranks, the list with smaller differences between its
   scores would count less.
2. Only the best by meaning and the best by words are scored; a memory that is far down in both lists is skipped.
3. A condition on metadata is checked first, so only memories that meet it are candidates.
4. Hits are read from the view, so that a lagging index shows neither erased nor old content. If a memory is gone, has
   another text now or no longer meets the condition, a later hit takes its place.
5. If the vector index is behind or unavailable, only words are used, and the answer says how many memories that
   affects.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple, cast

import numpy as np

from mnemolog.domain.erasure.owner import shown
from mnemolog.domain.ports.queries import MemoryRow
from mnemolog.domain.ports.search import Ranked, SearchAnswer, SearchQuestion
from mnemolog.domain.ports.storage import Row, Scope, Store, VectorHit, Vectors, reaches
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.projections.stores.matching import said
from mnemolog.projections.vectors.freshness import Freshness, WaitIndexed
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import erased_owners
from mnemolog.projections.words.owners import TextVersion, Worded, Words, nothing
from mnemolog.projections.words.scoring import Scores, best

EmbedQuery = Callable[[str], Awaitable[Sequence[float]]]

_MOMENT = 1.0
"""Seconds to wait for memories that are being indexed, unless the query is strict."""
_NEAR, _WORDED = 3, 2
"""Candidates for each wanted memory, by meaning and by words. If these are too few, more are read."""
_SCAN = 12
"""Looking up a memory in the index by id takes as long as comparing so many: if more meet the condition than one in so
many, all are compared, and those that do not meet it are left out."""
_HALF = 5
"""The rank that counts half as much as the first. Values from 3 to 8 find about as much (`bench/relevance`)."""


class _Asked(NamedTuple):
    """A query in its scope: its vector, None if meaning is not used or not available, and the scores by words."""

    question: SearchQuestion
    scope: Scope
    partition: int
    vector: Sequence[float] | None
    worded: Worded
    rows: dict[str, Row | None]
    """What has been read of the view since the question came."""


class _Candidate(NamedTuple):
    name: TextVersion
    score: float
    similarity: float | None


class _Near(NamedTuple):
    """The best memories by meaning, best first. `whole` is True if there are no others."""

    hits: Sequence[VectorHit]
    whole: bool


class _First(NamedTuple):
    """The best memories by meaning or by words, best first. `whole` is True if there are no others."""

    candidates: list[_Candidate]
    whole: bool


class HybridSearch:
    """Answers search queries."""

    def __init__(
        self,
        store: Store,
        vectors: Vectors,
        embed: EmbedQuery,
        indexed: WaitIndexed,
        *,
        wait: float,
        partitions: int = 1,
    ) -> None:
        """`wait` is how many seconds a strict query waits for the index."""
        self._store = store
        self._vectors = vectors
        self._embed = embed
        self._fresh = Freshness(store, vectors, indexed)
        self._wait = wait
        self._partitions = partitions
        self._words = Words(store)

    async def find(self, scope: Scope, question: SearchQuestion) -> SearchAnswer:
        """Return the best memories for a query. Raises Unavailable if it is strict and the index is behind.

        1. Embed the query, wait briefly for the index to have the scope's newest texts, and score the words.
        2. Read the best candidates from the view until enough of them fit.
        3. If there are too few, take more candidates.
        """
        partition = partition_of(slot_of(*scope), self._partitions)
        newest = await self._store.page(partition, keys.index("changed", *scope), limit=1, newest_first=True)
        if not newest or question.limit < 1:
            return SearchAnswer([])
        # Together, as a model works on threads of its own.
        (vector, waiting), worded = await asyncio.gather(
            self._prepared(partition, scope, newest[0][0] + 1, question), self._worded(partition, scope, question)
        )
        asked = _Asked(question, scope, partition, vector, worded, {})
        wanted = question.limit
        while True:
            first = await self._first(asked, wanted)
            hits = await self._fitting(asked, first.candidates)
            if len(hits) >= question.limit or first.whole:
                return SearchAnswer(hits, waiting)
            wanted *= 4

    async def _worded(self, partition: int, scope: Scope, question: SearchQuestion) -> Worded:
        """Return how much of the question each text says, and which meet its condition; nothing if neither counts."""
        where = question.where if question.where is not None and question.where.tests else None
        if question.mode == "meaning" and where is None:
            return nothing()
        await asyncio.sleep(0)  # the model begins first
        text = "" if question.mode == "meaning" else question.text
        return await self._words.search(partition, scope, text, where)

    async def _read(self, partition: int, scope: Scope, ids: Sequence[str]) -> dict[str, Row | None]:
        """Return memories' rows as they are now."""
        rows = await self._store.rows(partition, [keys.memory(scope.tenant, one) for one in ids]) if ids else []
        return dict(zip(ids, rows, strict=True))

    # ---- the index of meanings ---------------------------------------------------------------------------------------

    async def _prepared(
        self, partition: int, scope: Scope, offset: int, question: SearchQuestion
    ) -> tuple[Sequence[float] | None, int]:
        """Return the query's vector and the number of memories not indexed yet; None if meaning is not used."""
        if question.mode == "words":
            return None, 0
        try:
            async with asyncio.timeout(self._wait):
                vector = await self._embed(question.text)
            wait = self._wait if question.strict else min(self._wait, _MOMENT)
            if await self._fresh.holds(partition, scope, offset, vector, wait):
                return vector, 0
            if not question.strict:
                return vector, await self._fresh.missing(partition, scope, vector)
        except (Unavailable, TimeoutError) as error:
            if not question.strict:
                return None, await self._store.count(partition, keys.index("changed", *scope))
            if isinstance(error, Unavailable):
                raise
        message = "the search index is behind this scope's last change; try again shortly"
        raise Unavailable(message)

    # ---- who comes first ---------------------------------------------------------------------------------------------

    async def _near(self, asked: _Asked, vector: Sequence[float], wanted: int) -> _Near:
        """Return the nearest memories that meet the condition: `_NEAR` for each wanted one, or somewhat fewer."""
        names, meeting = asked.worded.names, asked.worded.meeting
        most = _NEAR * wanted
        if meeting is None:
            hits = await self._vectors.search(asked.scope, vector, most)
            return _Near(hits, len(hits) < most)
        fitting = int(np.count_nonzero(meeting))
        if fitting * _SCAN < len(meeting):
            ids = [names[int(place)].id for place in np.flatnonzero(meeting)]
            hits = await self._vectors.search(asked.scope, vector, most, ids) if ids else []
            return _Near(hits, len(hits) < most)
        some = (_NEAR - 1) * wanted * len(meeting) // fitting
        hits = await self._vectors.search(asked.scope, vector, some)
        at = [asked.worded.place(hit[:2]) for hit in hits]
        found = [hit for hit, place in zip(hits, at, strict=True) if place is not None and meeting[place]]
        return _Near(found, len(hits) < some)

    async def _first(self, asked: _Asked, wanted: int) -> _First:
        """Return the best by meaning and the best by words, scored in the same way."""
        scope, vector, threshold = asked.scope, asked.vector, asked.question.threshold
        names, scores, meeting = asked.worded.names, asked.worded.scores, asked.worded.meeting
        similar: dict[TextVersion, float] = {}
        near, ended = _Near([], whole=True)
        if vector is not None:
            near, ended = await self._near(asked, vector, wanted)
            similar = {TextVersion(hit.id, hit.version): hit.similarity for hit in near}
            ended = ended or (bool(near) and not reaches(near[-1].similarity, threshold or 0.0))
        worded = best(scores, _WORDED * wanted, None if meeting is None else np.flatnonzero(meeting))
        unknown = [names[place] for place in worded if names[place] not in similar]
        if vector is not None and unknown:
            others = await self._vectors.search(scope, vector, len(unknown), [name.id for name in unknown])
            similar |= {TextVersion(hit.id, hit.version): hit.similarity for hit in others}
        names_ = list(dict.fromkeys([*similar, *unknown]))
        similarities = [similar.get(name) for name in names_]
        at = [asked.worded.place(name) for name in names_]
        said_of_them = np.array([0.0 if place is None else scores[place] for place in at])
        scored = _scores(asked, np.array([one or 0.0 for one in similarities]), said_of_them, len(near), len(worded))
        found = [
            _Candidate(name, score, similarity)
            for name, score, similarity in zip(names_, scored.tolist(), similarities, strict=True)
            if threshold is None or (similarity is not None and reaches(similarity, threshold))
        ]
        found.sort(key=lambda one: (-one.score, one.name))
        return _First(found, ended and (len(worded) < _WORDED * wanted or threshold is not None))

    # ---- as they are now ---------------------------------------------------------------------------------------------

    async def _fitting(self, asked: _Asked, candidates: Sequence[_Candidate]) -> list[Ranked]:
        """Return the first candidates that still exist with the text that was found, and that meet the condition."""
        question, scope, known = asked.question, asked.scope, asked.rows
        hiding = await erased_owners(self._store, [asked.partition], scope.tenant)
        hits: list[Ranked] = []
        for at in range(0, len(candidates), question.limit):
            if len(hits) >= question.limit:
                break
            some = candidates[at : at + question.limit]
            known |= await self._read(asked.partition, scope, [one.name.id for one in some if one.name.id not in known])
            hits += [
                Ranked(cast("MemoryRow", row), one.score, one.similarity)
                for one in some
                if (row := known[one.name.id]) is not None
                and row.get("text_version") == one.name.version
                and (row["agent"], row["invoker"]) == (scope.agent, scope.invoker)
                and shown(row, hiding)
                and (question.where is None or question.where.holds(said(row)))
            ]
        return hits[: question.limit]


def _scores(asked: _Asked, similar: Scores, worded: Scores, near: int, said: int) -> Scores:
    """Return scores in 0..1, from meaning and words, or from the only one of them that is used.

    `near` and `said` are the numbers of candidates that were found by meaning and by words.
    """
    if asked.vector is None:
        return worded
    if asked.question.mode == "meaning":
        return similar
    return (similar + worded + _places(similar, near) + _places(worded, said)) / 4


def _places(values: Scores, many: int) -> Scores:
    """Return what each rank counts: 1 for the first, then less, the same for all after `many`; 0 for the value 0."""
    rising = np.sort(values)
    better = np.minimum(len(values) - np.searchsorted(rising, values, "right"), many)
    return np.where(values > 0, _HALF / (_HALF + better), 0.0)
