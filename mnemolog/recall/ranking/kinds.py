"""Order the messages that a gate has admitted. There is a function for each `Kind` of plan.

For prompts, duplicates count once, and short replies are attached to their question.

Messages are identified by table position. A score of -inf excludes a message.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, assert_never

import numpy as np

from mnemolog.projections.messages.table import Mask, Places, select_top
from mnemolog.projections.words.scoring import Scores
from mnemolog.recall.history.exchanges import attach_exchanges, share_exchanges
from mnemolog.recall.language.day_names import flag_naming
from mnemolog.recall.planning.plan import Gate, Kind
from mnemolog.recall.ranking.breadth import (
    LEADERS,
    admit_behind_leaders,
    flag_clear,
    promote_dated,
    promote_newest,
    spread_over_sittings,
)
from mnemolog.recall.ranking.copies import merge_copies, merge_exchanges
from mnemolog.recall.ranking.earlier_answers import find_partners, promote_answers
from mnemolog.recall.ranking.gates import Admission
from mnemolog.recall.ranking.phases import Ranking
from mnemolog.recall.ranking.scoring import ROUNDING
from mnemolog.recall.ranking.subject import flag_main_subject
from mnemolog.recall.weights import WEIGHTS


class Choice(NamedTuple):
    """The best messages and their scores. Only the first `most` may be shown.

    `attached` maps each message to others that are shown with it, such as short replies. `strongest` lists the most
    relevant messages, the first of which sets the limit. `whole` lists the messages to show in full.
    """

    scores: dict[int, float]
    attached: Mapping[int, Sequence[int]]
    most: int
    strongest: Sequence[int]
    whole: Sequence[int] = ()


def choose_best(ranking: Ranking, showable: Mask, count: int) -> Choice:
    """Return the top `count` messages from those in `showable`."""
    match ranking.query.plan.kind:
        case Kind.SEARCH:
            return _choose_results(ranking, showable, count)
        case Kind.SUBJECT:
            return _choose_on_subject(ranking, showable, count)
        case Kind.PERIOD:
            return _choose_in_period(ranking, showable, count)
        case Kind.ANSWER:
            return _choose_answers(ranking, showable, count)
        case unknown:
            assert_never(unknown)


def _choose_results(ranking: Ranking, showable: Mask, count: int) -> Choice:
    admission = ranking.gate.admit(showable)
    scores = _score_admitted(ranking, admission.allowed, _find_on_subject(ranking))
    scores = _put_identical_first(ranking, scores, admission.allowed)

    # Rank duplicates below all distinct texts.
    scores, copy_scores = merge_copies(ranking.table, ranking.query, scores, ranking.table.text_number)
    is_copy = np.isfinite(copy_scores)
    if is_copy.any():
        lowest = scores[np.isfinite(scores)].min()
        scores[is_copy] = copy_scores[is_copy] - max(copy_scores.max() - lowest, 0) - ROUNDING
    return Choice(_map_scores(scores, select_top(scores, count)), {}, admission.most, [])


def _choose_on_subject(ranking: Ranking, showable: Mask, count: int) -> Choice:
    table, query = ranking.table, ranking.query
    allowed, most, strength = ranking.gate.admit(showable)
    on_subject = _find_on_subject(ranking)
    scores = _score_admitted(ranking, allowed, on_subject)

    # Messages from a requested day bypass the gate, and get additional slots.
    of_day = _list_named_day(ranking, showable)
    if len(of_day):
        scores = admit_behind_leaders(scores, of_day, ranking.scores)
        allowed[of_day] = True
        most = max(most, LEADERS) + len(of_day)

    exchanges = _PromptExchanges(ranking, showable)
    scores = exchanges.merge(_put_identical_first(ranking, scores, allowed))

    # Unless a period was requested, promote the newest matches, which may have the latest information.
    if len(strength) and not (query.in_period & allowed).any():
        is_clear = flag_clear(table, scores, query.words, strength)
        scores = promote_newest(table, scores, on_subject)
        scores = promote_newest(table, scores, is_clear)
    return exchanges.choose(scores, Admission(allowed, most, strength), count)


def _choose_in_period(ranking: Ranking, showable: Mask, count: int) -> Choice:
    admission = ranking.gate.admit(showable)
    scores = _score_admitted(ranking, admission.allowed, _find_on_subject(ranking))

    exchanges = _PromptExchanges(ranking, showable)
    scores = exchanges.merge(_put_identical_first(ranking, scores, admission.allowed))
    return exchanges.choose(spread_over_sittings(ranking.table, scores, WEIGHTS.period_spread), admission, count)


def _choose_answers(ranking: Ranking, showable: Mask, count: int) -> Choice:
    table, plan = ranking.table, ranking.query.plan
    partners = find_partners(table)
    allowed, most, strength = ranking.gate.admit(showable)

    # Admit a request and its answer together, except when results are limited to a period.
    if plan.gate is not Gate.PERIOD_ONLY:
        allowed = (allowed | allowed[partners]) & showable
    if not plan.forces_whole:  # Drop earlier copies of the query, which would outrank the real answer.
        repeats_query = table.find_copies(plan.question.text)
        allowed = allowed & ~(repeats_query | repeats_query[partners])

    # Give a request and its answer the higher of their two scores, while preserving their order.
    own_scores = np.where(showable, ranking.scores, -np.inf)
    pair_scores = np.where(allowed, np.maximum(own_scores, own_scores[partners] - ROUNDING), -np.inf)
    exchanges = _PromptExchanges(ranking, showable)
    scores = exchanges.merge(pair_scores)

    whole: list[int] = []
    if most >= WEIGHTS.whole_places or plan.forces_whole:
        scores, whole = promote_answers(scores, partners, table.by_assistant | plan.forces_whole)

    # Double the limit, because each answer is returned together with its request.
    admission = Admission(np.isfinite(pair_scores), 2 * min(most, WEIGHTS.answer_places), strength)
    return exchanges.choose(scores, admission, count)._replace(whole=whole)


class _PromptExchanges:
    """Merges each question with its short replies for ranking, and expands it again once chosen."""

    def __init__(self, ranking: Ranking, showable: Mask) -> None:
        self._table = ranking.table
        self._query = ranking.query
        self._exchanges, self._text_numbers = share_exchanges(ranking.table, showable)

    def merge(self, scores: Scores) -> Scores:
        return merge_exchanges(self._table, self._query, scores, self._exchanges, self._text_numbers)

    def choose(self, scores: Scores, admission: Admission, count: int) -> Choice:
        allowed, most, strength = admission
        best = select_top(scores, count)
        attached = attach_exchanges(self._table, self._exchanges.keep(allowed), self._text_numbers, best, best[:most])
        return Choice(_map_scores(scores, best), attached, most, select_top(strength, count).tolist())


def _find_on_subject(ranking: Ranking) -> Mask:
    """Flag the user messages about the query's subject, but only if they are a large share, as in a daily log."""
    table, query = ranking.table, ranking.query
    own = query.wanted & table.embedded & ~table.by_assistant & ~ranking.is_identical
    return flag_main_subject(ranking.cosines, own, query.chance) if ranking.cosines else np.zeros_like(own)


def _score_admitted(ranking: Ranking, allowed: Mask, on_subject: Mask) -> Scores:
    """Score the admitted messages.

    Entries in a log all score about the same, so we boost those from a requested date.
    """
    topic = ranking.query.plan.topic
    scores = np.where(allowed, ranking.scores, -np.inf)
    if topic.selects or not topic.periods:
        return scores
    is_dated = ranking.query.in_period | flag_naming(ranking.table, topic.days)
    return promote_dated(scores, allowed & on_subject & is_dated)


def _put_identical_first(ranking: Ranking, scores: Scores, allowed: Mask) -> Scores:
    return np.where(ranking.is_identical & allowed, scores.max() + ROUNDING, scores)


def _list_named_day(ranking: Ranking, showable: Mask) -> Places:
    """Return the best user messages from a day mentioned in the query, regardless of relevance.

    For "What did I weigh on 2 June?", the message "Today 89.2" can only be found by its date.
    """
    table, plan = ranking.table, ranking.query.plan
    if plan.gate is not Gate.RELEVANT or not plan.topic.days:
        return np.zeros(0, np.intp)
    of_day = showable & ranking.query.in_period & ~table.by_assistant & ~table.find_copies(plan.question.text)
    return select_top(np.where(of_day, ranking.scores, -np.inf), WEIGHTS.named_day_places)


def _map_scores(scores: Scores, places: Places) -> dict[int, float]:
    return dict(zip(places.tolist(), scores[places].tolist(), strict=True))
