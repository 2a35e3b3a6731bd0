"""Search an owner's memories as they were, with the ranking of the present.

A memory that has not changed since still has its terms and its vector. Only the others are read from the log and
embedded again; newer ones count for nothing, not even for the rarity of words. Hits are read from the log, too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import numpy as np

from mnemolog.domain.ports.queries import is_current
from mnemolog.domain.ports.search import PastMemory, PastMoment, RankedMemory, SearchQuestion
from mnemolog.domain.ports.storage import VectorHit
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.recall.memory_ranking import Candidate, MemoryRanking, Nearest
from mnemolog.projections.vectors.points import rank_hits
from mnemolog.projections.words.metadata import Metadata
from mnemolog.projections.words.owners import TextVersion, Unchanged, WordMatches
from mnemolog.projections.words.scoring import TermIndex


class PastSearch:
    """One search."""

    def __init__(self, question: SearchQuestion, past: PastMoment, nearest_today: Nearest) -> None:
        self._question = question
        self._past = past
        self._nearest_today = nearest_today
        self._today = WordMatches([], {}, np.zeros(0), TermIndex())
        self._kept = np.zeros(0, bool)
        self._replayed: dict[str, PastMemory] = {}

    async def run(self, query: Encoding | None, unchanged: Unchanged | None) -> list[RankedMemory]:
        """Return the best memories. Without `unchanged`, all are replayed."""
        changed = None
        if unchanged is not None:
            self._today, self._kept, changed = unchanged
        if changed is None or changed:
            self._replayed = {one.memory["id"]: one for one in await self._past.read(changed, embed=query is not None)}
        matches = await asyncio.to_thread(self._match_words)

        async def get_matches() -> WordMatches:
            return matches

        ranking = MemoryRanking(
            self._question, nearest=self._find_nearest, match_words=get_matches, read_hits=self._read_hits
        )
        await ranking.prepare()
        return await ranking.rank(query)

    def _match_words(self) -> WordMatches:
        """Put the replayed texts after the unchanged ones."""
        today = self._today
        query = self._question.text
        where = self._question.where
        rows = dict(enumerate((one.memory for one in self._replayed.values()), len(self._kept)))
        today.texts.add([row["content"] for row in rows.values()])
        names = [*today.names, *(TextVersion(row["id"], row["text_version"]) for row in rows.values())]
        places = {**today.places, **{row["id"]: at for at, row in rows.items()}}
        meeting = None
        if where is not None:
            kept = self._kept if today.meeting is None else self._kept & today.meeting
            meeting = np.append(kept, Metadata([row["metadata"] for row in rows.values()]).match_condition(where))
        identical = [at for at in today.identical if self._kept[at]]
        identical += [at for at, row in rows.items() if row["content"] == query and (meeting is None or meeting[at])]
        return WordMatches(names, places, today.texts.scores(query), today.texts, meeting, identical)

    async def _find_nearest(
        self, vector: Sequence[float], top: int, among: Sequence[str] | None
    ) -> Sequence[VectorHit]:
        replayed = self._replayed.keys() if among is None else self._replayed.keys() & among
        hits = [
            VectorHit(row["id"], row["text_version"], float(np.clip(np.dot(np.asarray(own), vector), 0, 1)))
            for row, own in (self._replayed[identifier] for identifier in replayed)
        ]
        return rank_hits([*hits, *await self._find_nearest_unchanged(vector, top, among)], top)

    async def _find_nearest_unchanged(
        self, vector: Sequence[float], top: int, among: Sequence[str] | None
    ) -> list[VectorHit]:
        kept = np.flatnonzero(self._kept)
        wanted = top
        while len(kept):
            if among is None and len(kept) <= wanted:
                among = [self._today.names[at].id for at in kept.tolist()]
            hits = await self._nearest_today(vector, wanted + 1, among)
            found = [hit for hit in hits if (at := self._today.place(hit[:2])) is not None and self._kept[at]]
            if len(found) >= top or len(hits) <= wanted:
                return found
            wanted *= 4
        return []

    async def _read_hits(self, candidates: Sequence[Candidate]) -> list[RankedMemory]:
        found = await self._past.read({one.name.id for one in candidates}, embed=False)
        rows = {row["id"]: row for row, _ in found if is_current(row, self._past.time or 0)}
        return [RankedMemory(rows[one.name.id], one.score, one.similarity) for one in candidates if one.name.id in rows]
