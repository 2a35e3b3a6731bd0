"""What ranking needs of one owner's messages, in arrays by position. It has no texts, and it only grows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.ports.storage import Row
from mnemolog.domain.speech import extract_speech
from mnemolog.projections.recall.query import fold_text
from mnemolog.projections.recall.wording import QUESTION_MARKS
from mnemolog.projections.words.scoring import TermIndex

Mask = NDArray[np.bool_]
Places = NDArray[np.intp]

NONE = -1
PREVIOUS, NEXT = 0, 2
_ROW_BYTES = 300


def label_text(row: Row, speech: str) -> str:
    """Return a message's speech as it is indexed: after its speaker, whom "I" means."""
    return f"{row['name']}: {speech}" if row.get("name") else speech


class MessageTable:
    """The messages that have speech, in the order in which they were stored."""

    def __init__(self) -> None:
        self.ids: list[str] = []
        self.texts = TermIndex()
        self.conversations: dict[str, int] = {}
        self.speakers: dict[str, int] = {"": 0}
        self.conversation, self.speaker, self.number, self.time, self.length, self.hash = np.zeros((6, 0), np.int64)
        self.by_assistant, self.asks, self.embedded, self.is_repeat = np.zeros((4, 0), bool)
        self.text_number = np.zeros(0, np.int64)
        """The same for a speaker's texts that differ only in case and spacing. All but the first are a repeat."""
        self._text_numbers: dict[int, int] = {}
        self.neighbours: Places = np.zeros((4, 0), np.intp)
        """The position of each one's previous message, the one before it, the next and the one after, or NONE."""
        self._vectors = np.zeros((0, 0), np.float32)
        self._last: dict[str, int] = {}
        self._last_number: dict[str, int] = {}

    def __len__(self) -> int:
        """Return the number of messages."""
        return len(self.ids)

    @property
    def size(self) -> int:
        """The number of bytes in memory, about."""
        return self.texts.size + self._vectors.nbytes + _ROW_BYTES * len(self)

    def extend(self, rows: Sequence[Row]) -> None:
        """Add newer messages of any role. Another thread may do it while nobody reads."""
        self._last_number |= {row["group"]: row["number"] for row in rows}
        spoken = [(row, speech) for row in rows if (speech := extract_speech(row))]
        if not spoken:
            return
        rows, texts = zip(*spoken, strict=True)
        labelled = [label_text(row, speech) for row, speech in spoken]
        self.texts.add(labelled)
        self._number_texts(labelled)
        self.conversation = np.append(
            self.conversation, [_assign_number(self.conversations, row["group"]) for row in rows]
        )
        self.speaker = np.append(self.speaker, [_assign_number(self.speakers, row.get("name", "")) for row in rows])
        self.number = np.append(self.number, [row["number"] for row in rows])
        self.time = np.append(self.time, [row.get("said", row["created"]) for row in rows])
        self.length = np.append(self.length, [len(text.encode()) for text in texts])
        self.hash = np.append(self.hash, [hash(text) for text in texts])
        self.by_assistant = np.append(self.by_assistant, [row["role"] == "ASSISTANT" for row in rows])
        self.asks = np.append(self.asks, [any(mark in text for mark in QUESTION_MARKS) for text in texts])
        self.embedded = np.append(self.embedded, np.zeros(len(rows), bool))
        self._link_neighbours(rows)
        self.ids += [row["id"] for row in rows]

    def _number_texts(self, texts: Sequence[str]) -> None:
        places = range(len(self), len(self) + len(texts))
        numbers = [
            self._text_numbers.setdefault(hash(fold_text(text)), place)
            for place, text in zip(places, texts, strict=True)
        ]
        self.text_number = np.append(self.text_number, numbers)
        self.is_repeat = np.append(self.is_repeat, np.not_equal(numbers, places))

    def find_copies(self, text: str) -> Mask:
        """Return which messages have this text, apart from case and spacing."""
        same: Mask = (self.text_number == self._text_numbers.get(hash(fold_text(text)), NONE)) | (
            self.hash == hash(text)
        )
        return same

    def _link_neighbours(self, rows: Sequence[Row]) -> None:
        neighbours = np.pad(self.neighbours, ((0, 0), (0, len(rows))), constant_values=NONE)
        for place, row in enumerate(rows, len(self)):
            earlier = self._last.get(row["group"], NONE)
            self._last[row["group"]] = place
            for distance in range(2):
                if earlier != NONE:
                    neighbours[PREVIOUS + distance, place], neighbours[NEXT + distance, earlier] = earlier, place
                    earlier = neighbours[PREVIOUS, earlier]
        self.neighbours = neighbours

    def set_vectors(self, places: Sequence[int], vectors: NDArray[Any]) -> None:
        """Set the vectors of some messages."""
        have, dimension = self._vectors.shape
        if have < len(self):  # with room to spare, or each new message would copy them all
            self._vectors = np.pad(self._vectors, ((0, len(self) * 9 // 8 - have), (0, vectors.shape[1] - dimension)))
        self._vectors[places] = vectors
        self.embedded[places] = True

    def cosines(self, vector: Sequence[float]) -> NDArray[np.float64]:
        """Return each message's cosine with a vector of length 1; 0 for those that are not embedded."""
        cosines, rows = np.zeros(len(self)), self._vectors[: len(self)]
        cosines[: len(rows)] = np.vecdot(rows, np.asarray(vector, np.float32))  # a matrix product would take all cores
        return cosines

    def select(self, question: MessageQuestion) -> Mask:
        """Return which messages a question is about."""
        wanted = ~self.find_recent(question)
        if question.conversation is not None:
            wanted &= self.conversation == self.conversations.get(question.conversation, NONE)
        if question.since is not None:
            wanted &= self.time >= question.since
        if question.until is not None:
            wanted &= self.time < question.until
        return wanted

    def find_recent(self, question: MessageQuestion) -> Mask:
        """Return the last messages of the ongoing conversation, which the caller has anyway."""
        if question.ongoing is None or question.ongoing not in self.conversations:
            return np.zeros(len(self), bool)
        recent: Mask = self.number > self._last_number[question.ongoing] - question.skip_last
        recent &= self.conversation == self.conversations[question.ongoing]
        return recent


def _assign_number(numbers: dict[str, int], name: str) -> int:
    return numbers.setdefault(name, len(numbers))
