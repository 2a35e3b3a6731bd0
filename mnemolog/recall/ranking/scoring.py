"""Score all of an owner's messages for a query. Scores are in standard deviations over those messages.

1. Text: words and meaning.
2. Neighbours: a message gains from those around it, as "In Lisbon" does from "Where do you live?".
3. Priors: the speaker and the date that the query names, the length, and the role.

Neighbours are mixed in at the time of the search, so nothing that is stored of a message comes from another.

A *lone* message is the only one of its conversation, or the user's only one there. *Late interaction* is the second
phase (`phases`), which compares tokens. The numbers are in `weights`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.search import Period
from mnemolog.domain.values.times import DAY
from mnemolog.projections.messages.table import NONE, PREVIOUS, Mask, MessageTable
from mnemolog.projections.messages.vectors import Cosines
from mnemolog.projections.words.scoring import Scores
from mnemolog.projections.words.splitting import normalize_text
from mnemolog.recall.planning.plan import Kind, Plan
from mnemolog.recall.planning.prepared_query import PreparedQuery
from mnemolog.recall.ranking.earlier_answers import find_partners
from mnemolog.recall.weights import WEIGHTS

ROUNDING = 1e-6
"""A difference in scores that only breaks a tie."""


class FirstScores(NamedTuple):
    """Each message's score before late interaction: for its `text` and those around it, and in `total`."""

    text: Scores
    total: Scores


def score_messages(table: MessageTable, query: PreparedQuery, cosines: Cosines | None) -> FirstScores:
    """Score each message by its text, its neighbours and the priors."""
    plan = query.plan
    trust = measure_trust(table)
    lone = find_lone(table)
    own = score_text(table, query, cosines)

    text = standardise(own + trust * score_neighbours(table, own, lone))
    priors = trust * (score_speaker(table, plan.question.text) + score_form(table, plan, lone))
    return FirstScores(text, text + priors + score_periods(table.time, plan.topic.periods))


def score_answers(table: MessageTable, query: PreparedQuery, cosines: Cosines | None) -> FirstScores:
    """Score each request and its answer as one, because the request says best what its answer is about."""
    own = score_text(table, query, cosines)
    of_pair = standardise(own + own[find_partners(table)])

    # Only the beginning of an answer has a vector, so its own words count if they match better.
    own_words = WEIGHTS.answer_words * standardise(query.words) * (table.by_assistant | query.plan.forces_whole)
    text = np.maximum(of_pair, own_words)
    return FirstScores(text, text + score_periods(table.time, query.plan.topic.periods) + ROUNDING * query.words)


def measure_trust(table: MessageTable) -> float:
    """Return the weight of all signals but the text. Among few messages, no match stands out enough to bear them."""
    return float(min(len(table) / WEIGHTS.full_priors, 1.0) ** 0.5)


def standardise(scores: Scores, hidden_variance: float = 0.0) -> Scores:
    """Return how many standard deviations each score is above the mean.

    `hidden_variance` is what the scores lack because the index has not compared every message (see `Cosines`).
    """
    if not len(scores):
        return scores
    centred: Scores = scores - scores.mean()
    return centred / max(math.sqrt(np.square(centred).mean() + hidden_variance), ROUNDING)


def score_text(table: MessageTable, query: PreparedQuery, cosines: Cosines | None) -> Scores:
    """Score each text by words and meaning. Words replace a missing vector, and the turn's own history gets 0."""
    counted = ~table.find_recent(query.plan.question)
    scores = np.zeros(len(counted))
    scores[counted] = standardise(query.words[counted])
    if cosines is not None:
        comparable = counted & table.embedded
        by_meaning = standardise(cosines.weighted[comparable], cosines.hidden_variance)
        scores[comparable] += WEIGHTS.message_meaning * query.readable * (by_meaning - scores[comparable])
    return scores


def score_neighbours(table: MessageTable, scores: Scores, lone: Mask) -> Scores:
    """Score the neighbours.

    A message's own score replaces missing neighbours, so a lone one loses nothing.
    """
    fallback_scores = WEIGHTS.alone * scores
    # NONE is -1, so a message without a previous one reads the appended False.
    follows_question = np.append(table.asks, False).take(table.neighbours[PREVIOUS])

    total = np.zeros(len(scores))
    for side, (neighbours, weight) in enumerate(zip(table.neighbours, WEIGHTS.neighbours, strict=True)):
        neighbour_scores = scores.take(neighbours)
        np.copyto(neighbour_scores, fallback_scores, where=neighbours == NONE)
        np.maximum(neighbour_scores, fallback_scores, out=neighbour_scores, where=lone)
        neighbour_scores *= np.take([weight, WEIGHTS.after_question], follows_question) if side == PREVIOUS else weight
        total += neighbour_scores
    return total


def score_speaker(table: MessageTable, query: str) -> Scores:
    """Favour the messages of the only speaker whom the query names, by the whole name or its first word."""
    words = set(re.findall(r"\w+", normalize_text(query)))
    names = {number: re.findall(r"\w+", normalize_text(name)) for name, number in table.speakers.items()}
    named_speakers = [number for number, parts in names.items() if parts and parts[0] in words]
    if len(named_speakers) > 1:
        named_speakers = [number for number in named_speakers if words.issuperset(names[number])]
    return np.where(table.speaker == (named_speakers[0] if len(named_speakers) == 1 else NONE), WEIGHTS.speaker, 0.0)


def score_periods(times: NDArray[np.int64], periods: Sequence[Period]) -> Scores:
    """Favour the messages of the periods that the query names, and less those of the days around them."""
    scores = np.zeros(len(times))
    for start, end in periods:
        # The days before and after the period, rounded up, in half-lives. Both are 0 inside it.
        early = np.maximum(-((times - start) // DAY), 0) / WEIGHTS.half_life_before
        late = np.maximum((times - end) // DAY + 1, 0) / WEIGHTS.half_life_after
        scores = np.maximum(scores, WEIGHTS.date * np.exp2(-early - late))
    return scores


def score_form(table: MessageTable, plan: Plan, lone: Mask) -> Scores:
    """Score length and role.

    Messages lose if they say little, are long enough to match anything, or come from the assistant, who repeats the
    person.
    """
    lengths = np.clip(table.length, 1, WEIGHTS.longest)
    scores: Scores = -WEIGHTS.length * np.abs(np.log(lengths / WEIGHTS.best_length))
    # "I avoid dairy" is short and has few tokens to match, but it is a complete statement.
    gain = WEIGHTS.lone_statement if plan.kind is Kind.SEARCH else WEIGHTS.lone_statement_in_prompt
    scores[lone & ~table.asks & (lengths < WEIGHTS.best_length)] = gain
    return scores + WEIGHTS.assistant * table.by_assistant if plan.question.prefer_user else scores


def find_lone(table: MessageTable) -> Mask:
    """Return a mask of the messages that are alone in their conversation, or are the user's only message there."""
    by_person = np.bincount(table.conversation, ~table.by_assistant)[table.conversation]
    lone: Mask = np.where(table.by_assistant, (table.neighbours == NONE).all(axis=0), by_person == 1)
    return lone
