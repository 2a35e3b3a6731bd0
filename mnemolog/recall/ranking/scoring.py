"""Rank one owner's messages, in stages. `weights` has all their numbers.

1. Text: words and meaning, each standardised over the owner's messages.
2. Neighbours: a message gains from those around it, as "In Lisbon" does from "Where do you live?".
3. Priors: the speaker and the date that the query names, the length, the role.
4. Late interaction, for the first candidates: each token of the query is matched with the nearest of the message.
5. Selection (`selection`): equal texts count once. A prompt gets only messages that have a reason, as many as the
   strongest reason allows, and a question together with its short reply (`exchanges`). The newest match and the
   entries of a named period keep their places among many similar messages (`subject`, `breadth`).

A question for an earlier answer has only stages 1 and 5, with each request and its answer as one (`earlier_answers`).

Neighbours are mixed in at the time of the search, so nothing that is stored of a message comes from another.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Mapping, Sequence
from copy import copy
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.search import MessageQuestion, Period
from mnemolog.domain.values.times import DAY
from mnemolog.projections.embedding.encoding import UNKNOWN_CHANCE, Chance
from mnemolog.projections.messages.table import NEXT, NONE, PREVIOUS, Mask, MessageTable, Places, select_top
from mnemolog.projections.messages.token_vectors import match_tokens
from mnemolog.projections.messages.vectors import Cosines
from mnemolog.projections.words.scoring import Scores
from mnemolog.projections.words.splitting import normalize_text
from mnemolog.projections.words.stop_words import is_stop_word, strip_chinese_stop_words
from mnemolog.projections.words.terms import hash_text
from mnemolog.recall.history.exchanges import Exchanges, attach_exchanges, mark_among, share_exchanges
from mnemolog.recall.language.day_names import mark_naming
from mnemolog.recall.planning.prepared_query import PreparedQuery
from mnemolog.recall.ranking.breadth import (
    LEADERS,
    admit_behind_leaders,
    mark_clear,
    promote_dated,
    promote_newest,
    spread_over_sittings,
)
from mnemolog.recall.ranking.earlier_answers import find_partners, promote_answers
from mnemolog.recall.ranking.selection import (
    Reasons,
    choose_among_copies,
    count_places,
    find_best_of_copies,
    number_copies,
    weigh_reasons,
)
from mnemolog.recall.ranking.sparing import set_standard
from mnemolog.recall.ranking.subject import mark_main_subject
from mnemolog.recall.weights import WEIGHTS

_ROUNDING = 1e-6
_ABOVE_ANY_TIME = 1 << 60


class Choice(NamedTuple):
    """The best messages, each with its score. The first `most` of them may be shown.

    `attached` has the messages that accompany each, such as a question's short replies. `strongest` lists the messages
    with the strongest reasons; the first of them determines `most`. `whole` lists those to show whole.
    """

    scores: dict[int, float]
    attached: Mapping[int, Sequence[int]]
    most: int
    strongest: Sequence[int]
    whole: Sequence[int]


class _Relevance(NamedTuple):
    """Which messages may be shown, and how many. `strength` is finite for the messages that can determine `most`."""

    allowed: Mask
    most: int
    strength: Scores


class MessageRanking:
    """One search. The constructor runs stages 1 to 3; then call `rescore` with the needed tokens, and `choose`.

    The table may grow afterwards; the ranking uses a snapshot.
    """

    def __init__(self, table: MessageTable, query: PreparedQuery, cosines: Cosines | None = None) -> None:
        """Score the messages, and select the candidates. A query with an encoding needs `cosines`."""
        question, topic, encoding, self._query, words, self._selected, self._in_period = query
        self._question = question
        self.query = query
        self.cosines = cosines
        self._table = table = copy(table)  # Growing replaces its arrays.
        self._readable = max(encoding.readable, WEIGHTS.least_readable) if encoding else 0.0
        self._identical = table.hash == hash_text(question.text)
        self._trust = min(len(table) / WEIGHTS.full_priors, 1.0) ** 0.5
        self._recent = table.find_recent(question)

        self._partners = find_partners(table) if topic.wants_answer else None
        self._may_be_whole = table.by_assistant | (question.whole == "always")

        # In a coding project, all is on one subject, and only what stands out is worth a place.
        chance = encoding.chance if encoding and not question.sparing else UNKNOWN_CHANCE
        own = self._selected & table.embedded & ~table.by_assistant & ~self._identical
        self._on_subject = mark_main_subject(cosines, own, chance) if cosines else np.zeros_like(own)
        # The entries of a log differ in their texts only by chance, so a named date decides.
        self._is_dated = self._on_subject & (self._in_period | mark_naming(table, topic.days))
        self._is_dated &= not (topic.selects or topic.wants_answer)

        text_scores = score_text(
            words, cosines, table.embedded, ~self._recent, WEIGHTS.message_meaning * self._readable
        )
        if self._partners is None:
            lone = find_lone(table)
            self._text = standardise(text_scores + self._trust * score_neighbours(table, text_scores, lone))
            priors = self._trust * (score_speaker(table, question.text) + score_form(table, question, lone))
            scores = self._text + priors + score_periods(table.time, topic.periods)
        else:
            # Only the beginning of an answer has a vector, so its own words count if they match better.
            own_words = WEIGHTS.answer_words * standardise(words) * self._may_be_whole
            self._text = np.maximum(standardise(text_scores + text_scores[self._partners]), own_words)
            scores = self._text + score_periods(table.time, topic.periods) + _ROUNDING * words

        matched = (words > 0) | self._identical | (table.embedded if self._query else False)
        self._needs_reason = question.for_prompt and question.threshold != 0 and not topic.selects
        if self._needs_reason or topic.selects:
            readable_cosines = cosines if self._readable >= WEIGHTS.readable else None
            small_talk_level = encoding.small_talk_level if encoding else 0.0
            judged = self._selected | bool(question.sparing)  # A sparing prompt also weighs its own conversation.
            self._reasons = find_reasons(
                table,
                question,
                words,
                readable_cosines,
                small_talk_level,
                judged=judged,
                chance=UNKNOWN_CHANCE if topic.selects else chance,
            )
            self._repeats_query = table.find_copies(question.text)
        self._eligible = self._selected
        if topic.selects:
            # A message that names the day or the subject may have been said at another time.
            is_about_it = mark_naming(table, topic.days) | (self._reasons.strength >= WEIGHTS.outside_period)
            fits = self._in_period | (is_about_it & ~self._repeats_query)
            scores += np.ptp(scores) * fits
            matched |= fits
            self._eligible = self._selected & (fits | (not question.for_prompt))
        self._scores: Scores = np.where(matched, scores, -np.inf)
        # Copies do not take the places of other candidates.
        allowed = self._judge(self._selected).allowed
        first_copies, _ = self._merge_copies(np.where(allowed, self._scores, -np.inf), table.text_number)
        self._candidates = select_top(first_copies, WEIGHTS.thread_candidates if question.turns else WEIGHTS.candidates)

    def needs_tokens(self) -> list[int]:
        """Return the messages whose token vectors `rescore` uses: the first candidates and their neighbours."""
        # Only the beginning of an answer has token vectors, which would outweigh the words of its rest.
        if self._query is None or self._query.tokens is None or self._partners is not None:
            return []
        places = np.append(self._candidates, self._table.neighbours[:, self._candidates])
        return sorted(set(places[(places != NONE) & ~self._recent[places]].tolist()))

    def rescore(self, tokens: Mapping[int, bytes]) -> None:
        """Rescore the candidates by late interaction (stage 4). A candidate without token vectors keeps its score."""
        candidates = [place for place in self._candidates.tolist() if place in tokens]
        if self._query is None or self._query.tokens is None or not candidates:
            return
        matches = match_tokens(self._query.tokens, [b"", *tokens.values()])
        row_of = np.zeros(len(self._scores) + 1, np.intp)
        row_of[list(tokens)] = range(1, len(matches))
        factors = self._trust * np.array(WEIGHTS.late_neighbours)[:, None, None]
        nearby = (matches[row_of[self._table.neighbours[:, candidates]]] * factors).max(axis=0)
        late = standardise(np.maximum(matches[row_of[candidates]], nearby).sum(axis=1))
        text = self._text[candidates]
        gains = np.zeros(len(self._scores))
        gains[self._table.text_number[candidates]] = text.mean() + late * max(text.std(), 1.0) - text
        self._scores += WEIGHTS.late * self._readable * gains[self._table.text_number]

    def choose(self, count: int, excluded: Collection[int] = ()) -> Choice:
        """Return the `count` best messages. A text that equals the query comes first.

        Places in `excluded` are left out. For a prompt, the rest of each message's exchange is attached to it.
        """
        showable = self._selected.copy()
        showable[list(excluded)] = False
        allowed, most, strength = self._judge(showable)
        scores = promote_dated(np.where(allowed, self._scores, -np.inf), self._is_dated & allowed)
        if len(of_day := self._list_named_day(showable)):
            scores = admit_behind_leaders(scores, of_day, self._scores)
            allowed[of_day] = True
            most = max(most, LEADERS) + len(of_day)
        scores[self._identical & allowed] = scores.max() + _ROUNDING

        attached: dict[int, list[int]] = {}
        whole: list[int] = []
        if self._question.for_prompt:
            if self._partners is not None:
                scores = self._score_pairs(self._partners, allowed, showable)
                allowed = np.isfinite(scores)
            exchanges, numbers = share_exchanges(self._table, showable)
            scores = self._merge_exchanges(scores, exchanges, numbers)
            if self._partners is not None:
                if most >= WEIGHTS.whole_places or self._question.whole == "always":
                    scores, whole = promote_answers(scores, self._partners, self._may_be_whole)
                most = 2 * min(most, WEIGHTS.answer_places)
            else:
                scores = self._broaden(scores, allowed, strength)
            places = select_top(scores, count)
            attached = attach_exchanges(self._table, exchanges.keep(allowed), numbers, places, places[:most])
        else:
            scores, copy_scores = self._merge_copies(scores, self._table.text_number)
            if (is_copy := np.isfinite(copy_scores)).any():
                lowest = scores[np.isfinite(scores)].min()
                scores[is_copy] = copy_scores[is_copy] - max(copy_scores.max() - lowest, 0) - _ROUNDING
            places = select_top(scores, count)

        best_scores = dict(zip(places.tolist(), scores[places].tolist(), strict=True))
        return Choice(best_scores, attached, most, select_top(strength, count).tolist(), whole)

    def list_copies(self, places: Sequence[int]) -> list[int]:
        """Return the selected messages with the same texts as these, newest first."""
        numbers = self._table.text_number
        return list(np.flatnonzero(np.isin(numbers, numbers[places]) & self._selected)[::-1].tolist())

    def _judge(self, showable: Mask) -> _Relevance:
        """Return which of these messages are relevant, and how many of them a prompt may get."""
        table = self._table
        allowed = showable & self._eligible
        if not self._needs_reason:
            return _Relevance(allowed, len(table), np.zeros(0))

        threshold = self._question.threshold
        has_reason = allowed & (self._reasons.find_sufficient(threshold) | self._repeats_query)
        if self._question.sparing and threshold is None:
            allowed &= ~(self._repeats_query & table.asks)  # A question does not become routine by being asked again.
            standard = set_standard(table, self._question, self._reasons.strength, allowed, self._recent)
            allowed = standard.showable & ~self._repeats_query
            has_reason &= allowed & (self._reasons.strength >= standard.bar)

        previous = table.neighbours[PREVIOUS]
        # An assistant's message also counts as a reply after a request without a question mark.
        is_reply = table.asks[previous] | (table.by_assistant & ~table.by_assistant[previous])
        allowed &= has_reason | (is_reply & np.append(has_reason, False)[previous])
        if threshold is not None:
            return _Relevance(allowed, len(table), np.zeros(0))

        # A copy of the query does not show that the others are relevant: the caller may just have stored it.
        strength = np.where(has_reason & ~self._repeats_query, self._reasons.strength, -np.inf)
        most = count_places(strength.max()) + int((allowed & self._repeats_query).any())
        if self._question.sparing:
            most = min(most, WEIGHTS.sparing_places)
        if not most:
            return _Relevance(np.zeros_like(allowed), 0, np.zeros(0))
        return _Relevance(allowed, most, strength)

    def _list_named_day(self, showable: Mask) -> Places:
        """Return the person's best messages of a day that a prompt's query names. They need no other reason.

        "Today 89.2" shares no word and little meaning with "What did I weigh on 2 June?", so only its date finds it.
        """
        question, topic, *_ = self.query
        is_plain = self._needs_reason and question.threshold is None and not (question.sparing or topic.wants_answer)
        if not (is_plain and topic.days):
            return np.zeros(0, np.intp)
        of_day = showable & self._in_period & ~self._table.by_assistant & ~self._repeats_query
        return select_top(np.where(of_day, self._scores, -np.inf), WEIGHTS.named_day_places)

    def _broaden(self, scores: Scores, allowed: Mask, strength: Scores) -> Scores:
        """Spread a period's hits over its chats. Without a period, give the newest matches a place."""
        question = self._question
        takes_period = question.threshold == 0 and (question.since, question.until) != (None, None)
        if self.query.topic.selects or takes_period:
            return spread_over_sittings(self._table, scores, WEIGHTS.period_spread)
        if not len(strength) or (self._in_period & allowed).any():
            return scores

        for matches in (self._on_subject, mark_clear(self._table, scores, self.query.words, strength)):
            scores = promote_newest(self._table, scores, matches)
        return scores

    def _score_pairs(self, partners: Places, allowed: Mask, showable: Mask) -> Scores:
        """Give a request and its answer the better of their scores, if either is allowed. The better stays ahead."""
        allowed = (allowed | allowed[partners]) & showable & self._eligible
        if self._question.whole != "always":  # The same question, asked before, would beat the exchange it asks for.
            allowed &= ~(self._repeats_query | self._repeats_query[partners])
        own = np.where(showable, self._scores, -np.inf)
        return np.where(allowed, np.maximum(own, own[partners] - _ROUNDING), -np.inf)

    def _merge_exchanges(self, scores: Scores, exchanges: Exchanges, numbers: NDArray[np.int64]) -> Scores:
        """Return the scores for a prompt: a question represents its short replies, and one copy all equal texts."""
        table = self._table
        questions = exchanges.questions
        replies = exchanges.places[exchanges.starts + 1]
        best = np.maximum.reduceat(scores[exchanges.places], exchanges.starts)
        scores[exchanges.places] = -np.inf
        scores[questions] = best
        merged, _ = self._merge_copies(scores, numbers)
        # A daily question with ever new answers must not crowd out the rest, either.
        asked = questions[table.by_assistant[replies] & np.isfinite(merged[questions])]
        merged[asked] -= WEIGHTS.repeated_reply * np.log2(
            1 + number_copies(table.text_number[asked], table.time[asked])
        )
        return merged

    def _merge_copies(self, scores: Scores, text_numbers: NDArray[np.int64]) -> tuple[Scores, Scores]:
        """Merge the copies of equal texts, and return two arrays of scores.

        In the first, one copy represents each text, with the best score of its copies. The second has the other copies.
        The first also lowers the scores of the assistant's replies to a repeated request.
        """
        table = self._table
        question = self._question
        places = np.flatnonzero((np.bincount(text_numbers)[text_numbers] > 1) & np.isfinite(scores))
        merged = scores.copy()
        copy_scores = np.full(len(scores), -np.inf)
        if not len(places):
            return merged, copy_scores

        texts = text_numbers[places]
        best = find_best_of_copies(texts, scores[places])
        # "Yes" means something else after each question, so a search keeps to the copies that fit.
        fits = self._in_period[places] if question.for_prompt else scores[places] >= best - WEIGHTS.copy_slack
        by_person = ~table.by_assistant[places] & question.prefer_user
        preference = table.time[places] + (2 * fits + by_person) * _ABOVE_ANY_TIME
        representatives = choose_among_copies(texts, preference)

        merged[places] = -np.inf
        merged[places[representatives]] = best[representatives]
        copy_scores[places] = scores[places]
        copy_scores[places[representatives]] = -np.inf

        # The replies to a daily request differ, and would crowd out the rest just as its copies would.
        replies = table.neighbours[NEXT, places]
        is_reply = (replies != NONE) & table.by_assistant[replies] & (scores[places] >= scores[replies])
        answered = mark_among(texts, texts[is_reply])
        numbers = number_copies(texts[answered], preference[answered])[is_reply[answered]]
        merged[replies[is_reply]] -= WEIGHTS.repeated_reply * np.log2(1 + numbers)
        return merged, copy_scores


def find_reasons(
    table: MessageTable,
    question: MessageQuestion,
    coverage: Scores,
    cosines: Cosines | None,
    small_talk_level: float,
    *,
    judged: Mask,
    chance: Chance,
) -> Reasons:
    """Return each message's relevance signals. Only those of the `judged` messages are valid.

    Where words alone decide, stop words such as "what is the" are ignored.
    """
    has_cosine = table.embedded & (cosines is not None)
    if not has_cosine[judged].all():
        subject = strip_chinese_stop_words(" ".join(word for word in question.text.split() if not is_stop_word(word)))
        coverage = np.where(has_cosine, coverage, table.texts.scores(subject))

    # A stored question gets its vector between the steps of its turn, which must not change their context.
    is_asked = table.find_recent(question) & ~table.by_assistant & (table.neighbours[NEXT] == NONE)
    is_repeat = table.is_repeat | is_asked
    return weigh_reasons(coverage, cosines, table.embedded, is_repeat, small_talk_level, chance=chance)


def standardise(scores: Scores, hidden_variance: float = 0.0) -> Scores:
    """Return how many standard deviations each score is above the mean."""
    if not len(scores):
        return scores
    centred: Scores = scores - scores.mean()
    return centred / max(math.sqrt(np.square(centred).mean() + hidden_variance), _ROUNDING)


def score_text(words: Scores, cosines: Cosines | None, embedded: Mask, counted: Mask, meaning: float) -> Scores:
    """Score the texts (stage 1).

    Words replace a missing vector. A message not `counted`, such as the question, gets 0.
    """
    scores = np.zeros(len(words))
    scores[counted] = standardise(words[counted])
    if cosines is not None:
        comparable = counted & embedded
        scores[comparable] += meaning * (
            standardise(cosines.weighted[comparable], cosines.hidden_variance) - scores[comparable]
        )
    return scores


def score_neighbours(table: MessageTable, scores: Scores, lone: Mask) -> Scores:
    """Score the neighbours (stage 2).

    A message's own score replaces missing neighbours, so a lone one loses nothing.
    """
    fallback_scores = WEIGHTS.alone * scores
    answers = np.append(table.asks, False).take(table.neighbours[PREVIOUS])
    total = np.zeros(len(scores))
    for side, (neighbours, weight) in enumerate(zip(table.neighbours, WEIGHTS.neighbours, strict=True)):
        neighbour_scores = scores.take(neighbours)
        np.copyto(neighbour_scores, fallback_scores, where=neighbours == NONE)
        np.maximum(neighbour_scores, fallback_scores, out=neighbour_scores, where=lone)
        neighbour_scores *= np.take([weight, WEIGHTS.after_question], answers) if side == PREVIOUS else weight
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
        early = np.maximum(-((times - start) // DAY), 0) / WEIGHTS.half_life_before
        late = np.maximum((times - end) // DAY + 1, 0) / WEIGHTS.half_life_after
        scores = np.maximum(scores, WEIGHTS.date * np.exp2(-early - late))
    return scores


def score_form(table: MessageTable, question: MessageQuestion, lone: Mask) -> Scores:
    """Score length and role.

    Messages lose if they say little, are long enough to match anything, or come from the assistant, who repeats the
    person.
    """
    lengths = np.clip(table.length, 1, WEIGHTS.longest)
    scores: Scores = -WEIGHTS.length * np.abs(np.log(lengths / WEIGHTS.best_length))
    # "I avoid dairy" is short and has few tokens to match, but it is a complete statement.
    gain = WEIGHTS.lone_statement_in_prompt if question.for_prompt else WEIGHTS.lone_statement
    scores[lone & ~table.asks & (lengths < WEIGHTS.best_length)] = gain
    return scores + WEIGHTS.assistant * table.by_assistant if question.prefer_user else scores


def find_lone(table: MessageTable) -> Mask:
    """Return a mask of the messages that are alone in their conversation, or are the person's only message there."""
    by_person = np.bincount(table.conversation, ~table.by_assistant)[table.conversation]
    lone: Mask = np.where(table.by_assistant, (table.neighbours == NONE).all(axis=0), by_person == 1)
    return lone
