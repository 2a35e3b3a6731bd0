"""The part of a message search that is computed from the question, before any message vector is read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.messages.table import Mask, MessageTable
from mnemolog.projections.words.scoring import Scores
from mnemolog.projections.words.terms import terms
from mnemolog.recall.language.day_names import mark_naming
from mnemolog.recall.planning.query import WeightedQuery, weigh_query
from mnemolog.recall.planning.topic import Topic, mark_periods


class PreparedQuery(NamedTuple):
    """A question, and how it relates to each message of a table. Without an encoding, only words are used."""

    question: MessageQuestion
    topic: Topic
    encoding: Encoding | None
    weighted: WeightedQuery | None
    words: Scores
    wanted: Mask
    in_period: Mask

    def list_vectors(self) -> list[Sequence[float]]:
        """Return the weighted vector, for ranking. For a prompt or a period, the plain one follows, for relevance."""
        if self.encoding is None or self.weighted is None:
            return []
        is_judged = self.question.for_prompt or bool(self.topic.periods)
        needs_plain = is_judged and self.weighted.vector is not self.encoding.vector
        return [self.weighted.vector, self.encoding.vector] if needs_plain else [self.weighted.vector]


def prepare_query(
    table: MessageTable, question: MessageQuestion, topic: Topic, encoding: Encoding | None
) -> PreparedQuery:
    """Score the words of a question, and mark the messages that it is about."""
    encoding = encoding if table.embedded.any() else None
    return PreparedQuery(
        question,
        topic,
        encoding,
        weighted=weigh_query(encoding, table.texts) if encoding else None,
        words=_score_words(table, question, topic),
        wanted=table.select(question),
        in_period=mark_periods(table.time, topic.periods),
    )


def _score_words(table: MessageTable, question: MessageQuestion, topic: Topic) -> Scores:
    """Score the words. A date counts only in the texts that name it: "12 March" does not match "12 km"."""
    words = table.texts.scores(topic.subject or question.text)
    if topic.subject or not topic.undated:
        return words
    all_terms, other_terms = (terms([text], asked=True, whole=True) for text in (question.text, topic.undated))
    date_terms = np.setdiff1d(all_terms, other_terms)
    counts = table.texts.count_terms(date_terms)
    names_date = (counts >= min(len(date_terms), 2)) | mark_naming(table, topic.days)
    return np.where(names_date, words, np.minimum(words, table.texts.scores(topic.undated)))
