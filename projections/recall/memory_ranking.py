"""Rank one owner's memories, present or past.

1. Candidates are the best by meaning and the best by words, among those that meet the condition.
2. The score is a weighted mean of both. For meaning, the query's rare words count more (`query.weigh_query`); a search
   by meaning alone, `similarity` and `threshold` use the plain cosine.
3. A text that equals the query comes first: to a model, `Mood: 🎉` and `Mood: 😢` may be the same.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import numpy as np

from mnemolog.domain.ports.queries import MemoryRow
from mnemolog.domain.ports.search import RankedMemory, SearchQuestion
from mnemolog.domain.ports.storage import VectorHit, meets_threshold
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.recall.query import fold_text, weigh_query
from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.words.owners import TextVersion, WordMatches
from mnemolog.projections.words.scoring import TermIndex, select_best

_BY_MEANING, _BY_WORDS = 3, 2
"""Candidates for each wanted memory. If these are too few, more are read."""
_SCAN = 12
"""Looking up a memory in the index by id takes as long as comparing so many: if more meet the condition than one in so
many, all are compared, and those that do not meet it are left out."""
_ROUNDING = 1e-6
_NO_WORDS = WordMatches([], {}, np.zeros(0), TermIndex())

Nearest = Callable[[Sequence[float], int, Sequence[str] | None], Awaitable[Sequence[VectorHit]]]
Cosines = dict[TextVersion, float]


class Candidate(NamedTuple):
    """A memory before its row is read."""

    name: TextVersion
    score: float
    similarity: float | None


class MemoryRanking:
    """One search: `prepare`, then `rank`."""

    def __init__(
        self,
        question: SearchQuestion,
        *,
        nearest: Nearest,
        match_words: Callable[[], Awaitable[WordMatches]],
        read_hits: Callable[[Sequence[Candidate]], Awaitable[list[RankedMemory]]],
    ) -> None:
        """`nearest` is `Vectors.search` in a scope. `read_hits` leaves out what may not be shown."""
        self._question = question
        self._nearest = nearest
        self._match_words = match_words
        self._read_hits = read_hits
        self._words = _NO_WORDS

    async def prepare(self) -> None:
        """Do what needs no model: match the words and the condition."""
        if self._question.mode != "meaning" or self._question.where is not None:
            await asyncio.sleep(0)  # the model begins first
            self._words = await self._match_words()

    async def rank(self, query: Encoding | None) -> list[RankedMemory]:
        """Return the best memories; without an encoding, by words."""
        wanted = limit = self._question.limit
        while True:
            if self._question.mode == "meaning":
                candidates, exhausted = await self._score_meaning(query, wanted) if query else ([], True)
            else:
                candidates, exhausted = await self._score_both(query, wanted)
            candidates = self._sort(candidates)
            hits: list[RankedMemory] = []
            for at in range(0, len(candidates), wanted):
                hits += await self._read_hits(candidates[at : at + wanted])
                hits = _keep_newest_copies(hits) if self._question.for_prompt else hits
                if len(hits) >= limit:
                    return hits[:limit]
            if exhausted:
                return hits
            wanted *= 4

    async def _score_meaning(self, query: Encoding, wanted: int) -> tuple[list[Candidate], bool]:
        """Return the nearest memories, and whether there are no others."""
        near, exhausted = await self._find_near(query.vector, wanted + 1)
        cosines = list(near.values())
        if len(cosines) > 1 and cosines[0] - cosines[1] < _ROUNDING < cosines[0]:  # only a tie needs the texts
            self._words = await self._match_words()
            near |= await self._compare(query.vector, self._list_names(self._words.identical[:wanted]))
        return [Candidate(name, cosine, cosine) for name, cosine in near.items()], exhausted

    async def _score_both(self, query: Encoding | None, wanted: int) -> tuple[list[Candidate], bool]:
        """Return the best by meaning and the best by words, and whether there are no others."""
        words = self._words
        threshold = self._question.threshold
        places = select_best(
            words.scores, _BY_WORDS * wanted, None if words.meeting is None else np.flatnonzero(words.meeting)
        )
        names = self._list_names([*places, *words.identical[:wanted]])
        no_more_words = len(places) < _BY_WORDS * wanted or threshold is not None
        if query is None:
            return [Candidate(name, self._score_words(name), None) for name in names], no_more_words
        vector = query.vector if threshold else weigh_query(query, words.texts).vector
        near, exhausted = await self._find_near(vector, _BY_MEANING * wanted)
        names = list(dict.fromkeys([*near, *names]))
        cosines = dict(near) if vector is query.vector else {}
        known = near if self._question.for_prompt else cosines
        cosines |= await self._compare(query.vector, [name for name in names if name not in known])
        # For those found by words alone, the plain cosine stands in: that saves a third call of the index.
        farthest = min(near.values(), default=1.0)
        share = WEIGHTS.memory_meaning * max(query.readable, WEIGHTS.least_readable)
        meaning = {name: min(cosine, farthest) for name, cosine in cosines.items()} | near
        return [
            Candidate(name, share * meaning.get(name, 0) + (1 - share) * self._score_words(name), cosines.get(name))
            for name in names
        ], exhausted and no_more_words

    def _sort(self, candidates: list[Candidate]) -> list[Candidate]:
        """Return those that reach the threshold, best first."""
        if (threshold := self._question.threshold) is not None:
            candidates = [
                one for one in candidates if one.similarity is not None and meets_threshold(one.similarity, threshold)
            ]
        identical = set(self._list_names(self._words.identical))
        top = max((one.score for one in candidates), default=0.0)
        least = top - _ROUNDING if self._question.mode == "meaning" else 0.0
        raised = [
            one._replace(score=top) if one.name in identical and one.score >= least else one for one in candidates
        ]
        return sorted(raised, key=lambda one: (-one.score, one.name not in identical, one.name))

    async def _find_near(self, vector: Sequence[float], top: int) -> tuple[Cosines, bool]:
        """Return about `top` nearest memories that meet the condition, and whether no others reach the threshold."""
        words = self._words
        among = None
        if words.meeting is not None:
            fitting = np.flatnonzero(words.meeting)
            if not len(fitting):
                return {}, True
            if len(fitting) * _SCAN < len(words.meeting):
                among = [name.id for name in self._list_names(fitting.tolist())]
            else:
                top = top * len(words.meeting) // len(fitting)
        hits = await self._nearest(vector, top, among)
        exhausted = len(hits) < top or not meets_threshold(hits[-1].similarity, self._question.threshold or 0.0)
        if words.meeting is not None:
            hits = [hit for hit in hits if (place := words.place(hit[:2])) is not None and words.meeting[place]]
        return _index_by_name(hits), exhausted

    async def _compare(self, vector: Sequence[float], names: Sequence[TextVersion]) -> Cosines:
        return _index_by_name(await self._nearest(vector, len(names), [name.id for name in names])) if names else {}

    def _list_names(self, places: Sequence[int]) -> list[TextVersion]:
        return list(dict.fromkeys(self._words.names[place] for place in places))

    def _score_words(self, name: TextVersion) -> float:
        place = self._words.place(name)
        return 0.0 if place is None else float(self._words.scores[place])


def date_memory(row: MemoryRow) -> int:
    """Return when a memory was first known or, so that it follows the messages that it overrules, corrected (µs)."""
    return row["updated"] if row["text_version"] else row.get("known", row["created"])


def _keep_newest_copies(hits: Sequence[RankedMemory]) -> list[RankedMemory]:
    """Return the newest of equal texts, in the place of the first."""
    newest: dict[str, RankedMemory] = {}
    for hit in hits:
        text = fold_text(hit.memory["content"])
        newest[text] = max(newest.get(text, hit), hit, key=lambda one: date_memory(one.memory))
    return list(newest.values())


def _index_by_name(hits: Sequence[VectorHit]) -> Cosines:
    return {TextVersion(hit.id, hit.version): hit.similarity for hit in hits}
