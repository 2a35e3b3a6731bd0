"""Rank one owner's messages, in stages. `weights` has all their numbers.

1. Text: words and meaning, each standardised over the owner's messages.
2. Neighbours: a message gains from those around it, as "In Lisbon" does from "Where do you live?".
3. Priors: the speaker and the date that the query names, the length, the role, the conversation's best match.
4. Late interaction, for the first candidates: each token of the query is matched with the nearest of the message.

Neighbours are mixed in at the time of the search, so nothing that is stored of a message comes from another.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import date

import numpy as np

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.values.times import DAY
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.recall.dates import find_periods
from mnemolog.projections.recall.message_table import NEXT, NONE, PREVIOUS, Mask, MessageTable, Places
from mnemolog.projections.recall.query import weigh_query
from mnemolog.projections.recall.token_vectors import match_tokens
from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.words.scoring import Scores
from mnemolog.projections.words.terms import normalize_text

_EPOCH = date(1970, 1, 1)
_YEARS = 30
"""How many years before the newest message a date without a year is looked for."""
_ROUNDING = 1e-6


class MessageRanking:
    """One search: stages 1 to 3 when it is made, then `rescore` with the tokens that it needs, then `best`."""

    def __init__(self, table: MessageTable, question: MessageQuestion, encoding: Encoding | None) -> None:
        """Without an encoding, only words are used."""
        self._question, self._neighbours = question, table.neighbours
        self._query = weigh_query(encoding, table.texts) if encoding and table.embedded.any() else None
        self._wanted = table.select(question)
        self._identical = table.hash == hash(question.text)
        self._trust = min(len(table) / WEIGHTS.full_priors, 1.0) ** 0.5
        self._recent = table.find_recent(question)

        words = table.texts.scores(question.text)
        cosines = table.cosines(self._query.vector) if self._query else None
        own = score_text(words, cosines, table.embedded, ~self._recent)
        self._text = standardise(own + self._trust * score_neighbours(table, own))
        priors = self._trust * (score_speaker(table, question.text) + score_form(table, question))
        scores = self._text + priors + score_date(table, question.text)
        scores += self._trust * score_conversation(table, scores)

        matched = (words > 0) | self._identical | (table.embedded if self._query else False)
        self._scores: Scores = np.where(self._wanted & matched, scores, -np.inf)
        self._candidates = _select_top(self._scores, WEIGHTS.candidates)

    def needs_tokens(self) -> list[int]:
        """Return the messages whose token vectors `rescore` uses: the first candidates and their neighbours."""
        if self._query is None or self._query.tokens is None:
            return []
        places = np.union1d(self._candidates, self._neighbours[:, self._candidates])
        return list(places[(places != NONE) & ~self._recent[places]].tolist())

    def rescore(self, tokens: Mapping[int, bytes]) -> None:
        """Stage 4. A candidate without token vectors keeps its score."""
        candidates = [place for place in self._candidates.tolist() if place in tokens]
        if self._query is None or self._query.tokens is None or not candidates:
            return
        matches = match_tokens(self._query.tokens, [b"", *tokens.values()])
        row_of = np.zeros(len(self._scores) + 1, np.intp)
        row_of[list(tokens)] = range(1, len(matches))
        factors = self._trust * np.array(WEIGHTS.late_neighbours)[:, None, None]
        nearby = (matches[row_of[self._neighbours[:, candidates]]] * factors).max(axis=0)
        late = standardise(np.maximum(matches[row_of[candidates]], nearby).sum(axis=1))
        text = self._text[candidates]
        self._scores[candidates] += WEIGHTS.late * (text.mean() + late * max(text.std(), 1.0) - text)

    def best(self, count: int) -> list[tuple[int, float]]:
        """Return the positions and scores of the best messages. A text that equals the query comes first."""
        scores = self._scores.copy()
        scores[self._identical & self._wanted] = scores.max() + _ROUNDING
        if self._question.neighbours:
            adjacent = np.append(scores, -np.inf)[self._neighbours[[PREVIOUS, NEXT]]].max(axis=0)
            scores = np.where(self._wanted, np.maximum(scores, adjacent + WEIGHTS.adjacent), scores)
        places = _select_top(scores, count)
        return list(zip(places.tolist(), scores[places].tolist(), strict=True))


def standardise(scores: Scores) -> Scores:
    """Return how many standard deviations each score is above the mean."""
    return (scores - scores.mean()) / max(float(scores.std()), _ROUNDING) if len(scores) else scores


def score_text(words: Scores, cosines: Scores | None, embedded: Mask, counted: Mask) -> Scores:
    """Stage 1. Words stand in for a missing vector. What is not `counted`, such as the question itself, gets 0."""
    scores = np.zeros(len(words))
    scores[counted] = standardise(words[counted])
    if cosines is not None:
        both = counted & embedded
        scores[both] += WEIGHTS.message_meaning * (standardise(cosines[both]) - scores[both])
    return scores


def score_neighbours(table: MessageTable, scores: Scores) -> Scores:
    """Stage 2."""
    around = np.append(scores, 0.0)[table.neighbours]
    gains = around * np.array(WEIGHTS.neighbours)[:, None]
    answers = table.asks[table.neighbours[PREVIOUS]]
    gains[PREVIOUS] = np.where(answers, WEIGHTS.after_question * around[PREVIOUS], gains[PREVIOUS])
    total: Scores = gains.sum(axis=0)
    return total


def score_speaker(table: MessageTable, query: str) -> Scores:
    """Favour the messages of the only speaker whom the query names, by the whole name or its first word."""
    words = set(re.findall(r"\w+", normalize_text(query)))
    names = {number: re.findall(r"\w+", normalize_text(name)) for name, number in table.speakers.items()}
    named = [number for number, parts in names.items() if parts and parts[0] in words]
    if len(named) > 1:
        named = [number for number in named if words.issuperset(names[number])]
    return np.where(table.speaker == (named[0] if len(named) == 1 else NONE), WEIGHTS.speaker, 0.0)


def score_date(table: MessageTable, query: str) -> Scores:
    """Favour the messages of a day, month or year that the query names, and less those around it."""
    first_year, last_year = (_EPOCH.year + int(at / DAY // 365.25) for at in (table.time.min(), table.time.max()))
    scores = np.zeros(len(table))
    for first, end in find_periods(query, range(max(first_year, last_year - _YEARS) - 1, last_year + 2)):
        days = table.time // DAY
        early = np.maximum((first - _EPOCH).days - days, 0) / WEIGHTS.half_life_before
        late = np.maximum(days + 1 - (end - _EPOCH).days, 0) / WEIGHTS.half_life_after
        scores = np.maximum(scores, WEIGHTS.date * np.exp2(-early - late))
    return scores


def score_form(table: MessageTable, question: MessageQuestion) -> Scores:
    """Count less what says little, what is long enough to match anything, and the assistant, who repeats the person."""
    scores: Scores = -WEIGHTS.length * np.abs(np.log(np.clip(table.length, 1, WEIGHTS.longest) / WEIGHTS.best_length))
    return scores + WEIGHTS.assistant * table.by_assistant if question.prefer_user else scores


def score_conversation(table: MessageTable, scores: Scores) -> Scores:
    """Favour all messages of a conversation that has a good match."""
    best = np.full(len(table.conversations), -np.inf)
    np.maximum.at(best, table.conversation, scores)
    return WEIGHTS.conversation * np.take(best, table.conversation)


def _select_top(scores: Scores, count: int) -> Places:
    """Return the positions of the highest finite scores, best first, the newer of equal ones first."""
    least = np.partition(scores, -count)[-count] if count < len(scores) else -np.inf
    places = np.flatnonzero((scores >= least) & np.isfinite(scores))[::-1]
    return places[np.argsort(-scores[places], kind="stable")[:count]]
