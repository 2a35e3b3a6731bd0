"""The interface for message vectors, which `MessageIndexer` writes and searches read.

`IndexedVectors` stores them in the vector index alongside memory vectors, and `AttachedVectors` stores them in the
embedded views. ADR 0033 explains why there are two.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.chat.speech import extract_speech
from mnemolog.domain.ports.storage import Point, Row, Scope, Span, embedded_part
from mnemolog.projections.messages.table import Mask, MessageTable, Places, label_text
from mnemolog.projections.words.scoring import Scores

NOT_COMPARED = -1.0
_REPLY_CHARACTERS = 250
"""How much of an assistant message is embedded.

Replies make up most of a history, and keyword search covers the rest.
"""


def cut_for_model(row: Row) -> str:
    """Return the part of a message to embed, or "" if it has no speech."""
    speech = extract_speech(row)
    max_characters = _REPLY_CHARACTERS if row["role"] == "ASSISTANT" else None
    return speech and embedded_part(label_text(row, speech))[:max_characters]


class Cosines(NamedTuple):
    """The similarity of each message in a table to a query's weighted and plain vectors.

    If a message was not compared, its `weighted` value is the mean of such messages, and its `plain` value is
    `NOT_COMPARED`. `hidden_variance` is the variance that `weighted` loses as a result, and `hidden_mean` is the mean
    plain cosine of those messages.
    """

    weighted: Scores
    plain: Scores
    hidden_variance: float = 0.0
    hidden_mean: float = 0.0


class VectorQuery(Protocol):
    """The parts of a query that a vector index needs."""

    @property
    def words(self) -> Scores:
        """Each message's keyword score."""

    @property
    def wanted(self) -> Mask:
        """The messages that are in scope for the query."""

    @property
    def in_period(self) -> Mask:
        """The messages from the time periods that the query mentions."""

    def list_vectors(self) -> list[Sequence[float]]:
        """Return the vector to rank by, followed by the plain vector if that is also needed."""


class TableVectors(Protocol):
    """The vectors of the messages in one table, which may grow. All coroutines raise Unavailable."""

    @property
    def size(self) -> int:
        """The approximate size in memory, in bytes."""

    async def has_any(self) -> bool:
        """Return whether any vectors appear to exist, without waiting for the model."""

    async def find_embedded(self) -> None:
        """Flag any further messages in the table that now have vectors."""

    async def compare(self, query: VectorQuery) -> Cosines:
        """Return cosines for at least those messages that could rank highly."""

    async def project(self, places: Places, directions: NDArray[np.float32]) -> NDArray[np.float32]:
        """Return the dot product of each message's vector with each direction. Missing vectors give NaN."""

    async def find_best(self, places: Places, directions: NDArray[np.float32], count: int) -> Places:
        """Return the best `count` of the given messages for each direction, in no particular order."""

    async def read_tokens(self, places: Sequence[int]) -> dict[int, bytes]:
        """Return the token vectors by position, skipping messages that have none."""


class MessageVectors(Protocol):
    """One model's message vectors. All coroutines may raise Unavailable."""

    async def find_stored(self, partition: int, tenant: str, identifiers: Sequence[str]) -> Collection[str]:
        """Return the subset of `identifiers` whose messages have vectors."""

    async def add(self, partition: int, points: Sequence[Point]) -> None:
        """Store vectors, except for messages that have been erased in the meantime."""

    def open_table(
        self, partition: int, scope: Scope, table: MessageTable, spans: Mapping[Span, slice]
    ) -> TableVectors:
        """Return the vectors of an owner's table. `spans` lists its stored blocks with their positions."""
