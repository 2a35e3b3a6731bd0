"""Rank one owner's memories, present or past.

1. Candidates are the best semantic and keyword matches among the eligible memories (see `filter`), so excluded memories
   do not increase the number of rows read.
2. The score is a weighted mean of the two. The semantic score gives rare words more weight (`query.weigh_query`), but
   purely semantic searches, `similarity` and `threshold` use the plain cosine.
3. An exact match comes first, because a model may not distinguish `Mood: 🎉` from `Mood: 😢`.

A memory's *name* is its id and text version. Its *place* is its index in the `WordMatches` arrays.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import numpy as np

from mnemolog.domain.ports.queries import date_memory
from mnemolog.domain.ports.search import RankedMemory, SearchQuestion
from mnemolog.domain.ports.storage import LEAST_COSINE_ACROSS_PRECISIONS, VectorHit, meets_threshold
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.words.metadata import Mask
from mnemolog.projections.words.owners import TextVersion, WordMatches
from mnemolog.projections.words.scoring import TermIndex, select_best
from mnemolog.projections.words.splitting import fold_text
from mnemolog.recall.memories.filter import MemoryFilter, filter_memories
from mnemolog.recall.planning.query import WeightedQuery, weigh_query
from mnemolog.recall.weights import WEIGHTS

_MEANING_CANDIDATES, _WORD_CANDIDATES = 3, 2
_COMPARISONS_PER_LOOKUP = 12
"""Looking up a vector by id costs about as much as this many comparisons.

Ids are therefore only passed if few memories are eligible. Otherwise the hits are filtered afterwards.
"""
_ROUNDING = 1e-6
"""Cosines that differ by less than this are considered equal."""
_NO_WORDS = WordMatches([], {}, np.zeros(0), TermIndex())
"""A placeholder until keyword matches are loaded. Semantic searches may never need them."""

Nearest = Callable[[Sequence[float], int, Sequence[str] | None], Awaitable[Sequence[VectorHit]]]
"""A vector search. Takes a vector, a limit and optional ids to search among, and returns the nearest hits first."""
CosineByVersion = dict[TextVersion, float]


class Candidate(NamedTuple):
    """A scored memory whose row has not been read yet."""

    name: TextVersion
    score: float
    similarity: float | None


class _Meaning(NamedTuple):
    """The semantic scores of some memories for a query.

    `scores` is used for ranking, and `similarities` holds the plain cosines that callers see. `farthest` is an upper
    bound for all other memories. `is_exhausted` means that none of them reaches the threshold.
    """

    scores: CosineByVersion
    similarities: CosineByVersion
    farthest: float
    is_exhausted: bool


class MemoryRanking:
    """Ranks the memories for one search. Call `prepare`, then `rank`."""

    def __init__(
        self,
        question: SearchQuestion,
        *,
        nearest: Nearest,
        match_words: Callable[[], Awaitable[WordMatches]],
        read_hits: Callable[[Sequence[Candidate]], Awaitable[list[RankedMemory]]],
    ) -> None:
        """`nearest` runs a vector search in the owner's scope. `read_hits` loads candidates, dropping hidden ones."""
        self._question = question
        self._nearest = nearest
        self._match_words = match_words
        self._read_hits = read_hits
        self._words = _NO_WORDS
        self._filter = MemoryFilter()

    async def prepare(self) -> None:
        """Run the keyword search and metadata filter, which don't need the model."""
        if self._question.mode != "meaning" or self._question.where is not None:
            await asyncio.sleep(0)  # Yield, so that the query starts being embedded first.
            await self._load_words()

    async def _load_words(self) -> None:
        if self._words is _NO_WORDS:
            self._words = await self._match_words()
            self._filter = filter_memories(self._words, self._question)

    async def rank(self, query: Encoding | None) -> list[RankedMemory]:
        """Return the best memories. Without an encoding, use keywords only, or return nothing in "meaning" mode."""
        # Visibility is only known after reading a row, so widen the search until there are enough hits or no candidates
        # remain.
        count = limit = self._question.limit
        while True:
            if self._question.newest_first:
                candidates, exhausted = self._score_dates(count)
            elif self._question.mode == "meaning":
                candidates, exhausted = await self._score_meaning(query, count) if query else ([], True)
            else:
                candidates, exhausted = await self._score_both(query, count)

            candidates = self._sort(candidates)
            hits, refused = await self._read_best(candidates, count)
            if self._filter.stands_for_copies(map(self._words.place, refused)):
                # The newest duplicate may have just expired, so let an older one replace it.
                self._filter = filter_memories(self._words, self._question, with_copies=True)
            elif exhausted or len(hits) >= limit:
                return hits[:limit]
            else:
                await self._load_words()  # Load the filter, as the vector search may have hit retired memories.
                count *= 4

    async def _read_best(
        self, candidates: Sequence[Candidate], page_size: int
    ) -> tuple[list[RankedMemory], set[TextVersion]]:
        hits: list[RankedMemory] = []
        refused: set[TextVersion] = set()
        for start in range(0, len(candidates), page_size):
            page = candidates[start : start + page_size]
            new_hits = await self._read_hits(page)
            shown_ids = {hit.memory["id"] for hit in new_hits}
            refused.update(candidate.name for candidate in page if candidate.name.id not in shown_ids)
            hits = _keep_newest_copies([*hits, *new_hits]) if self._question.for_prompt else [*hits, *new_hits]
            if len(hits) >= self._question.limit:
                break
        return hits, refused

    def _score_dates(self, count: int) -> tuple[list[Candidate], bool]:
        """Return the newest memories, scored from 1 down to 0.5, and whether the list is complete."""
        dates = self._words.dates
        eligible = self._filter.eligible
        places = np.arange(len(dates)) if eligible is None else np.flatnonzero(eligible)
        newest = places[np.argsort(dates[places], kind="stable")[::-1][:count]]
        names = self._list_names(newest.tolist())
        return [Candidate(name, 1 - rank / (2 * count), None) for rank, name in enumerate(names)], len(places) <= count

    async def _score_meaning(self, query: Encoding, count: int) -> tuple[list[Candidate], bool]:
        nearest_cosines, exhausted = await self._find_near(query.vector, count + 1, self._filter.eligible)

        # Cosines can't identify an exact match if they are tied or just below 1, so check the keyword index as well.
        cosines = list(nearest_cosines.values())
        is_tie = len(cosines) > 1 and cosines[0] - cosines[1] < _ROUNDING < cosines[0]
        if is_tie or any(LEAST_COSINE_ACROSS_PRECISIONS <= cosine < 1 - _ROUNDING for cosine in cosines):
            await self._load_words()
            nearest_cosines |= await self._compare(query.vector, self._list_names(self._filter.identical[:count]))
            nearest_cosines = self._round_up_identical(nearest_cosines)
        return [Candidate(name, cosine, cosine) for name, cosine in nearest_cosines.items()], exhausted

    async def _score_both(self, query: Encoding | None, count: int) -> tuple[list[Candidate], bool]:
        eligible = self._filter.eligible
        on_topic = self._filter.on_topic
        candidates, highest_left = await self._score_among(query, count, eligible)
        if on_topic is None:
            return candidates, self._is_exhausted(highest_left)

        # The query mentions a period, so search again within it. Keep only strong candidates from the first search.
        is_settled = highest_left is None or highest_left < WEIGHTS.memory_outside_period
        on_topic_candidates, highest_left = await self._score_among(query, count, on_topic)
        strong = [candidate for candidate in candidates if candidate.score >= WEIGHTS.memory_outside_period]
        by_name = {candidate.name: candidate for candidate in (*strong, *on_topic_candidates)}
        return list(by_name.values()), is_settled and self._is_exhausted(highest_left)

    def _is_exhausted(self, highest_left: float | None) -> bool:
        """Return whether the remaining memories all score too low, given an upper bound on their scores."""
        return highest_left is None or highest_left < self._find_least_score()

    def _find_least_score(self) -> float:
        """Return the minimum score for a hit. There is no minimum unless `must_match` is set."""
        if not self._question.must_match:
            return -math.inf
        # Raise the minimum with the number of memories, because chance matches become more likely.
        share = min(math.log(len(self._words.scores) or 1, WEIGHTS.many_memories), 1.0)
        return WEIGHTS.match_among_one + share * (WEIGHTS.match_among_many - WEIGHTS.match_among_one)

    async def _score_among(
        self, query: Encoding | None, count: int, among: Mask | None
    ) -> tuple[list[Candidate], float | None]:
        """Score the best candidates. Also return an upper bound for the remaining memories, or None if none remain."""
        names, words_left = self._find_by_words(count, among)
        if query is None:
            return [Candidate(name, self._score_words(name), None) for name in names], words_left

        meaning = await self._find_by_meaning(query, count, among, names)
        share = WEIGHTS.memory_meaning * max(query.readable, WEIGHTS.least_readable)
        candidates = []
        for name in dict.fromkeys([*meaning.scores, *names]):
            score = self._score_words(name)
            # If the search does not wait for indexing, score unembedded memories by keywords alone.
            if name in meaning.scores or self._question.waits:
                score = share * meaning.scores.get(name, 0) + (1 - share) * score
            candidates.append(Candidate(name, score, meaning.similarities.get(name)))

        if meaning.is_exhausted and words_left is None:
            return candidates, None
        return candidates, share * meaning.farthest + (1 - share) * (words_left or 0.0)

    def _find_by_words(self, count: int, among: Mask | None) -> tuple[list[TextVersion], float | None]:
        """Find the best keyword matches. Also return an upper bound for the rest, or None if they can be ignored."""
        scores = self._words.scores
        places = select_best(scores, _WORD_CANDIDATES * count, None if among is None else np.flatnonzero(among))
        identical = [place for place in self._filter.identical if among is None or among[place]]
        names = self._list_names([*places, *identical[:count]])

        # If a threshold is set, the vector search already finds every memory that can reach it.
        if len(places) < _WORD_CANDIDATES * count or self._question.threshold is not None:
            return names, None
        return names, float(scores[places[-1]])

    async def _find_by_meaning(
        self, query: Encoding, count: int, among: Mask | None, by_words: Sequence[TextVersion]
    ) -> _Meaning:
        weighted = WeightedQuery(query.vector) if self._question.threshold else weigh_query(query, self._words.texts)
        nearest, is_exhausted = await self._find_near(weighted.vector, _MEANING_CANDIDATES * count, among)

        # Weighted cosines cannot be reported as similarities. Prompts don't show similarities, so skip the extra
        # lookup.
        is_plain = weighted.tokens is None
        similarities = dict(nearest) if is_plain else {}
        uncompared = [name for name in by_words if name not in nearest]
        if not is_plain and not self._question.for_prompt:
            uncompared = [*nearest, *uncompared]
        similarities = self._round_up_identical(similarities | await self._compare(query.vector, uncompared))

        # Candidates found only by keywords are ranked by their plain cosine, which saves a third call to the index.
        farthest = min(nearest.values(), default=1.0)
        ceiling = 1.0 if is_exhausted else farthest  # Memories that the vector search missed can't outscore its hits.
        scores = {name: min(similarities[name], ceiling) for name in by_words if name in similarities} | nearest
        return _Meaning(scores, similarities, farthest, is_exhausted)

    def _sort(self, candidates: list[Candidate]) -> list[Candidate]:
        """Drop weak candidates and sort the rest, best first.

        A text that equals the query is promoted to the top.
        """
        if (threshold := self._question.threshold) is not None:
            candidates = [
                candidate
                for candidate in candidates
                if candidate.similarity is not None and meets_threshold(candidate.similarity, threshold)
            ]
        least_score = self._find_least_score()
        candidates = [candidate for candidate in candidates if candidate.score >= least_score]

        identical = set(self._list_names(self._filter.identical))
        top = max((candidate.score for candidate in candidates), default=0.0)
        lowest_promoted = top - _ROUNDING if self._question.mode == "meaning" else 0.0
        promoted = [
            candidate._replace(score=top)
            if candidate.name in identical and candidate.score >= lowest_promoted
            else candidate
            for candidate in candidates
        ]
        return sorted(
            promoted, key=lambda candidate: (-candidate.score, candidate.name not in identical, candidate.name)
        )

    async def _find_near(
        self, vector: Sequence[float], top: int, eligible: Mask | None
    ) -> tuple[CosineByVersion, bool]:
        """Find roughly the `top` nearest eligible memories, and report whether the search is exhausted."""
        words = self._words
        candidate_ids = None
        if eligible is not None:
            eligible_places = np.flatnonzero(eligible)
            if not len(eligible_places):
                return {}, True
            if len(eligible_places) * _COMPARISONS_PER_LOOKUP < len(eligible):
                candidate_ids = [name.id for name in self._list_names(eligible_places.tolist())]
            else:
                # Request proportionally more hits, because ineligible ones are filtered out afterwards.
                top = top * len(eligible) // len(eligible_places)

        hits = await self._nearest(vector, top, candidate_ids)
        exhausted = len(hits) < top or not meets_threshold(hits[-1].similarity, self._question.threshold or 0.0)
        if eligible is not None:
            hits = [hit for hit in hits if (place := words.place(hit[:2])) is not None and eligible[place]]
        return _index_by_name(hits), exhausted

    async def _compare(self, vector: Sequence[float], names: Sequence[TextVersion]) -> CosineByVersion:
        return _index_by_name(await self._nearest(vector, len(names), [name.id for name in names])) if names else {}

    def _round_up_identical(self, cosines: CosineByVersion) -> CosineByVersion:
        names = self._list_names(self._filter.identical)
        return cosines | {name: 1.0 for name in names if cosines.get(name, 0) >= LEAST_COSINE_ACROSS_PRECISIONS}

    def _list_names(self, places: Sequence[int]) -> list[TextVersion]:
        return list(dict.fromkeys(self._words.names[place] for place in places))

    def _score_words(self, name: TextVersion) -> float:
        place = self._words.place(name)
        return 0.0 if place is None else float(self._words.scores[place])


def _keep_newest_copies(hits: Sequence[RankedMemory]) -> list[RankedMemory]:
    """Deduplicate hits by text: keep the newest copy, at the rank of the first."""
    newest: dict[str, RankedMemory] = {}
    for hit in hits:
        text = fold_text(hit.memory["content"])
        if text not in newest or date_memory(hit.memory) > date_memory(newest[text].memory):
            newest[text] = hit
    return list(newest.values())


def _index_by_name(hits: Sequence[VectorHit]) -> CosineByVersion:
    return {TextVersion(hit.id, hit.version): hit.similarity for hit in hits}
