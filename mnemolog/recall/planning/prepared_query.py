"""Compute a message search's query vector, keyword scores and masks, before any message vector is read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.embedding.encoding import UNKNOWN_CHANCE, Chance, Encoding
from mnemolog.projections.messages.table import Mask, MessageTable
from mnemolog.projections.words.scoring import Scores
from mnemolog.projections.words.terms import terms
from mnemolog.recall.language.day_names import flag_naming
from mnemolog.recall.planning.plan import Plan
from mnemolog.recall.planning.query import WeightedQuery, weigh_query
from mnemolog.recall.planning.topic import Topic, flag_periods
from mnemolog.recall.weights import WEIGHTS


class PreparedQuery(NamedTuple):
    """A search plan with its keyword scores and masks. If `encoding` is None, only keywords are used."""

    plan: Plan
    encoding: Encoding | None
    weighted: WeightedQuery | None
    words: Scores
    wanted: Mask
    """The messages in the requested conversation and time range that the caller does not already have."""
    in_period: Mask
    """The messages from the periods mentioned in the query."""

    @property
    def readable(self) -> float:
        """The fraction of the query that the model understands. The semantic score is weighted by it."""
        return max(self.encoding.readable, WEIGHTS.least_readable) if self.encoding else 0.0

    @property
    def chance(self) -> Chance:
        """The baseline cosines for unrelated texts, if the plan uses them."""
        return self.encoding.chance if self.encoding and self.plan.uses_chance else UNKNOWN_CHANCE

    def list_vectors(self) -> list[Sequence[float]]:
        """Return the weighted vector for ranking, followed by the plain vector if relevance must be judged."""
        if self.encoding is None or self.weighted is None:
            return []
        needs_plain = self.plan.judges_relevance and self.weighted.vector is not self.encoding.vector
        return [self.weighted.vector, self.encoding.vector] if needs_plain else [self.weighted.vector]


def prepare_query(table: MessageTable, plan: Plan, encoding: Encoding | None) -> PreparedQuery:
    """Compute a question's keyword scores, and flag the messages in its scope."""
    encoding = encoding if table.embedded.any() else None
    question, topic = plan.question, plan.topic
    return PreparedQuery(
        plan,
        encoding,
        weighted=weigh_query(encoding, table.texts) if encoding else None,
        words=_score_words(table, question, topic),
        wanted=table.select(question),
        in_period=flag_periods(table.time, topic.periods),
    )


def _score_words(table: MessageTable, question: MessageQuestion, topic: Topic) -> Scores:
    """Compute keyword scores. A date only matches texts that mention it, so "12 March" does not match "12 km"."""
    words = table.texts.scores(topic.subject or question.text)
    if topic.subject or not topic.undated:
        return words

    # A text mentions the date if it contains two of its terms, such as the day and month.
    all_terms, other_terms = (terms([text], asked=True, whole=True) for text in (question.text, topic.undated))
    date_terms = np.setdiff1d(all_terms, other_terms)
    counts = table.texts.count_terms(date_terms)
    names_date = (counts >= min(len(date_terms), 2)) | flag_naming(table, topic.days)
    return np.where(names_date, words, np.minimum(words, table.texts.scores(topic.undated)))
