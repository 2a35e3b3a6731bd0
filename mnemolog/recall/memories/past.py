"""Search an owner's memories as they were at an earlier time, using the current ranking.

Unchanged memories reuse their terms and vectors. Changed memories are read from the log and re-embedded. Newer memories
are ignored, even for word frequencies. Hits are always read from the log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import numpy as np

from mnemolog.domain.ports.queries import is_current
from mnemolog.domain.ports.search import PastMemory, PastMoment, RankedMemory, SearchQuestion
from mnemolog.domain.ports.storage import VectorHit
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.scans import take_turn
from mnemolog.projections.vectors.points import rank_hits
from mnemolog.projections.words.metadata import Metadata
from mnemolog.projections.words.owners import TextVersion, Unchanged, WordMatches
from mnemolog.projections.words.scoring import TermIndex
from mnemolog.recall.memories.ranking import Candidate, MemoryRanking, Nearest


class PastSearch:
    """One search over an owner's past memories."""

    def __init__(self, question: SearchQuestion, past: PastMoment, nearest_today: Nearest) -> None:
        self._question = question
        self._past = past
        self._nearest_today = nearest_today
        self._today = WordMatches([], {}, np.zeros(0), TermIndex())
        self._is_unchanged = np.zeros(0, bool)
        """For each position in `_today`, whether the memory is unchanged since the requested time."""
        self._replayed: dict[str, PastMemory] = {}
        """The past versions of changed memories, read from the log and keyed by id."""

    async def run(self, query: Encoding | None, unchanged: Unchanged | None) -> list[RankedMemory]:
        """Return the best matches. If `unchanged` is None, all memories are replayed from the log."""
        changed = None  # The ids to replay. None means all.
        if unchanged is not None:
            self._today, self._is_unchanged, changed = unchanged
        if changed is None or changed:
            self._replayed = {
                past_memory.memory["id"]: past_memory
                for past_memory in await self._past.read(changed, embed=query is not None)
            }
        async with take_turn(self._question.where):
            matches = await asyncio.to_thread(self._match_words)

        async def get_matches() -> WordMatches:
            return matches

        ranking = MemoryRanking(
            self._question, nearest=self._find_nearest, match_words=get_matches, read_hits=self._read_hits
        )
        await ranking.prepare()
        return await ranking.rank(query)

    def _match_words(self) -> WordMatches:
        today = self._today
        query = self._question.text
        where = self._question.where

        # Number the replayed memories after the current ones.
        rows = dict(enumerate((past_memory.memory for past_memory in self._replayed.values()), len(self._is_unchanged)))
        today.texts.add([row["content"] for row in rows.values()])
        names = [*today.names, *(TextVersion(row["id"], row["text_version"]) for row in rows.values())]
        places = {**today.places, **{row["id"]: place for place, row in rows.items()}}

        eligible = None
        if where is not None:
            eligible_unchanged = self._is_unchanged if today.eligible is None else self._is_unchanged & today.eligible
            eligible = np.append(
                eligible_unchanged, Metadata([row["metadata"] for row in rows.values()]).match_condition(where)
            )

        identical = [place for place in today.identical if self._is_unchanged[place]]
        identical += [
            place for place, row in rows.items() if row["content"] == query and (eligible is None or eligible[place])
        ]
        return WordMatches(names, places, today.texts.scores(query), today.texts, eligible, identical)

    async def _find_nearest(
        self, vector: Sequence[float], top: int, candidate_ids: Sequence[str] | None
    ) -> Sequence[VectorHit]:
        replayed = self._replayed.keys() if candidate_ids is None else self._replayed.keys() & candidate_ids
        hits = [
            VectorHit(row["id"], row["text_version"], float(np.clip(np.dot(np.asarray(memory_vector), vector), 0, 1)))
            for row, memory_vector in (self._replayed[identifier] for identifier in replayed)
        ]
        return rank_hits([*hits, *await self._find_nearest_unchanged(vector, top, candidate_ids)], top)

    async def _find_nearest_unchanged(
        self, vector: Sequence[float], top: int, candidate_ids: Sequence[str] | None
    ) -> list[VectorHit]:
        """Search the current index for unchanged memories, widening the search until we have `top` or all of them."""
        unchanged_places = np.flatnonzero(self._is_unchanged)
        count = top
        while len(unchanged_places):
            if candidate_ids is None and len(unchanged_places) <= count:
                candidate_ids = [self._today.names[place].id for place in unchanged_places.tolist()]
            hits = await self._nearest_today(vector, count + 1, candidate_ids)
            unchanged_hits = []
            for hit in hits:
                position = self._today.place(hit[:2])  # by id and version
                if position is not None and self._is_unchanged[position]:
                    unchanged_hits.append(hit)

            if len(unchanged_hits) >= top or len(hits) <= count:
                return unchanged_hits
            # Newer and changed memories used up some of the results, so request more.
            count *= 4
        return []

    async def _read_hits(self, candidates: Sequence[Candidate]) -> list[RankedMemory]:
        past_memories = await self._past.read({candidate.name.id for candidate in candidates}, embed=False)
        rows = {row["id"]: row for row, _ in past_memories if is_current(row, self._past.time or 0)}
        return [
            RankedMemory(rows[candidate.name.id], candidate.score, candidate.similarity)
            for candidate in candidates
            if candidate.name.id in rows
        ]
