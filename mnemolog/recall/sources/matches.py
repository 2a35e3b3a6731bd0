"""Collect the messages that match a query."""

from __future__ import annotations

from itertools import chain, islice

import numpy as np

from mnemolog.domain.ports.search import RankedMessage
from mnemolog.projections.messages.table import Mask
from mnemolog.recall.history.reader import HitReader, Rows
from mnemolog.recall.history.snapshot import History
from mnemolog.recall.ranking.kinds import Choice, choose_best
from mnemolog.recall.ranking.phases import Ranking
from mnemolog.recall.ranking.stray_secrets import drop_stray_secrets

_MOST_ROWS = 2_000
"""The maximum number of candidates to read ahead in one round."""


async def collect_matches(history: History, ranking: Ranking, among: Mask) -> list[RankedMessage]:
    """Return the best matches. Short replies follow their question and share its score."""
    hits = await _read_best(history.reader, ranking, among)
    return await drop_stray_secrets(hits, ranking, history) if ranking.query.plan.drops_stray_secrets else hits


async def _read_best(reader: HitReader, ranking: Ranking, among: Mask) -> list[RankedMessage]:
    """Choose the best messages, and read their rows.

    Visibility is only known after reading a row. If a message is hidden, the selection is repeated without it, so that
    it cannot represent its copies, add its reply or admit weaker messages.
    """
    rows: Rows = {}
    count = limit = ranking.query.plan.question.limit
    while True:
        hidden = [place for place, row in rows.items() if row is None]
        showable = among.copy()
        showable[hidden] = False
        choice = choose_best(ranking, showable, count)
        scores = _score_hits(choice, limit)

        # The selection is final if all hits are visible, including the strongest match, which set the limit.
        wanted = deciding = [*scores, *choice.strongest[:1]]
        if hidden:  # Read ahead to reduce the number of rounds.
            copies = _list_unread_copies(ranking, hidden, rows)[:count]
            wanted = [*choice.scores, *chain(*choice.attached.values()), *choice.strongest, *copies]
            count = min(4 * count, _MOST_ROWS)

        rows |= await reader.read([place for place in dict.fromkeys(wanted) if place not in rows])
        if all(rows[place] for place in deciding):
            return [
                RankedMessage(row, score, whole=place in choice.whole)
                for place, score in scores.items()
                if (row := rows[place])
            ]


def _score_hits(choice: Choice, limit: int) -> dict[int, float]:
    scores = {}
    for best, score in islice(choice.scores.items(), min(limit, choice.most)):
        for place in (best, *choice.attached.get(best, ())):
            scores[place] = score
    return scores


def _list_unread_copies(ranking: Ranking, places: list[int], rows: Rows) -> list[int]:
    texts = ranking.table.text_number
    copies = np.flatnonzero(np.isin(texts, texts[places]) & ranking.query.wanted)[::-1]
    return [place for place in copies.tolist() if place not in rows]
