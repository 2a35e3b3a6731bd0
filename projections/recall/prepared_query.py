"""The part of a message search that is computed from the question, before any message vector is read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.recall.message_table import Mask, MessageTable
from mnemolog.projections.recall.query import WeightedQuery, weigh_query
from mnemolog.projections.recall.topic import Topic, mark_periods
from mnemolog.projections.words.scoring import Scores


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
        """Return the weighted vector, for ranking. For a prompt, the plain vector follows, for judging relevance."""
        if self.encoding is None or self.weighted is None:
            return []
        needs_plain = self.question.for_prompt and self.weighted.vector is not self.encoding.vector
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
        words=table.texts.scores(topic.subject or question.text),
        wanted=table.select(question),
        in_period=mark_periods(table.time, topic.periods),
    )
