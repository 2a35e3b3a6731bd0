"""The port for the vectors of messages. `MessageIndexer` writes through it, and searches read through it.

`IndexedVectors` keeps them in the vector index, beside those of memories. `AttachedVectors` keeps them in a folder's
views. ADR 0033 says why there are two.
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
"""How much of an assistant's message is embedded. Replies are most of a history; words find the rest."""


def cut_for_model(row: Row) -> str:
    """Return the part of a message that is embedded; nothing if it has no speech."""
    speech = extract_speech(row)
    max_characters = _REPLY_CHARACTERS if row["role"] == "ASSISTANT" else None
    return speech and embedded_part(label_text(row, speech))[:max_characters]


class Cosines(NamedTuple):
    """How near each message of a table is to the weighted vector of a query, and to the plain one.

    For a message that was not compared, `weighted` has the mean of such messages, and `plain` has `NOT_COMPARED`.
    `hidden_variance` is the variance that `weighted` loses as a result, and `hidden_mean` is the mean plain cosine of
    those messages.
    """

    weighted: Scores
    plain: Scores
    hidden_variance: float = 0.0
    hidden_mean: float = 0.0


class VectorQuery(Protocol):
    """What an index needs of a query."""

    @property
    def words(self) -> Scores:
        """Each message's keyword score."""

    @property
    def wanted(self) -> Mask:
        """The messages that the query is about."""

    @property
    def in_period(self) -> Mask:
        """The messages of the periods that the query names."""

    def list_vectors(self) -> list[Sequence[float]]:
        """Return the vector to rank by, and then the plain one if that is needed too."""


class TableVectors(Protocol):
    """The vectors of the messages in one table, which may grow. All coroutines raise Unavailable."""

    @property
    def size(self) -> int:
        """The approximate size in memory, in bytes."""

    async def has_any(self) -> bool:
        """Return whether there seem to be vectors. This does not wait for the model."""

    async def find_embedded(self) -> None:
        """Flag in the table which further messages have vectors by now."""

    async def compare(self, query: VectorQuery) -> Cosines:
        """Return the cosines of at least those messages that may rank high."""

    async def project(self, places: Places, directions: NDArray[np.float32]) -> NDArray[np.float32]:
        """Return the product of each embedded message's vector with each direction; NaN if the vector is gone."""

    async def find_best(self, places: Places, directions: NDArray[np.float32], count: int) -> Places:
        """Return the `count` best of some embedded messages for each direction, in any order."""

    async def read_tokens(self, places: Sequence[int]) -> dict[int, bytes]:
        """Return the token vectors by position, skipping messages that have none."""


class MessageVectors(Protocol):
    """The vectors that one model has made of messages. All coroutines raise Unavailable."""

    async def find_stored(self, partition: int, tenant: str, identifiers: Sequence[str]) -> Collection[str]:
        """Return the ids in `identifiers` whose messages have vectors."""

    async def add(self, partition: int, points: Sequence[Point]) -> None:
        """Store vectors. The vectors of a message that is erased meanwhile are not kept."""

    def open_table(
        self, partition: int, scope: Scope, table: MessageTable, spans: Mapping[Span, slice]
    ) -> TableVectors:
        """Return the vectors of an owner's table. `spans` are those of its stored blocks, with their positions."""
