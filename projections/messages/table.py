"""An append-only column table of one owner's messages, with the data that ranking needs but without texts.

A message's *place*, or position, is its index in every column. Its *speech* is what a user or an assistant said in it,
without tool calls and the like. A *block* stores the columns of a run of messages, so a new or changed column needs a
higher `words.blocks.FORMAT`.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import itemgetter

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.chat.speech import extract_speech
from mnemolog.domain.chat.steps import is_step
from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.ports.storage import Row
from mnemolog.domain.values.conditions import Condition
from mnemolog.projections.words.blocks import Fields
from mnemolog.projections.words.metadata import Metadata, abridge_metadata, names_any_key
from mnemolog.projections.words.scoring import Scores, TermIndex, make_postings
from mnemolog.projections.words.splitting import fold_text, has_question
from mnemolog.projections.words.terms import hash_text

Mask = NDArray[np.bool_]
Places = NDArray[np.intp]

NONE = -1
"""The position used for a missing message.

As an index, it selects an array's last entry, so callers must mask the result or append a dummy entry.
"""
PREVIOUS, NEXT = 0, 2
"""Row numbers in `MessageTable.neighbours`. Add 1 to get the messages that are two steps away."""
_ROW_BYTES = 200
_FEW_ROWS = 8
"""For this few new rows, comparing each one with a column is cheaper than sorting."""
_COLUMNS = (
    *("number", "time", "length", "hash", "folded_hash", "turn_hash"),
    *("by_assistant", "asks", "is_abridged", "names_question", "is_step"),
)
"""The `MessageTable` columns that are copied from blocks unchanged."""


def label_text(row: Row, speech: str) -> str:
    """Return the text to index for a message, prefixed with the speaker's name so that "I" can be resolved."""
    return f"{row['name']}: {speech}" if row.get("name") else speech


def make_block_fields(rows: Sequence[Row]) -> Fields:
    """Return the fields of a block for consecutive messages: their columns and postings."""
    columns, texts = _make_columns(rows)
    return {**columns, **make_postings(texts)}


def _make_columns(rows: Sequence[Row]) -> tuple[Fields, list[str]]:
    """Build the columns for the messages that contain speech. Also return the texts to index."""
    rows = sorted(rows, key=itemgetter("ordinal"))
    last_numbers = {row["group"]: row["number"] for row in rows}
    speech_by_row = [(row, extract_speech(row)) for row in rows]
    spoken = [(row, speech) for row, speech in speech_by_row if speech]
    rows = [row for row, _ in spoken]
    speeches = [speech for _, speech in spoken]
    texts = [label_text(row, speech) for row, speech in spoken]

    # Don't reorder these fields, since that would change the stored block format.
    groups: dict[str, int] = {}
    names: dict[str, int] = {}
    columns = {
        "conversation": np.array([_assign_number(groups, row["group"]) for row in rows], np.int32),
        "speaker": np.array([_assign_number(names, row.get("name", "")) for row in rows], np.int32),
        "number": np.array([row["number"] for row in rows], np.int64),
        "time": np.array([row.get("said", row["created"]) for row in rows], np.int64),
        **_make_text_columns(speeches, texts),
        **_make_turn_columns(rows, speeches),
    }

    lists = {"ids": [row["id"] for row in rows], "groups": list(groups), "names": list(names)}
    return {**columns, **lists, **_make_metadata_columns(rows), "last_numbers": last_numbers}, texts


def _make_text_columns(speeches: Sequence[str], labelled_texts: Sequence[str]) -> Fields:
    return {
        "length": np.array([len(speech.encode()) for speech in speeches], np.int32),
        "hash": np.array([hash_text(speech) for speech in speeches], np.int64),
        "folded_hash": np.array([hash_text(fold_text(text)) for text in labelled_texts], np.int64),
    }


def _make_turn_columns(rows: Sequence[Row], speeches: Sequence[str]) -> Fields:
    return {
        "turn_hash": np.array([hash_text(row.get("question") or row["id"]) for row in rows], np.int64),
        "names_question": np.array(["question" in row for row in rows], bool),
        "is_step": np.array(["question" in row and is_step(row) for row in rows], bool),
        "by_assistant": np.array([row["role"] == "ASSISTANT" for row in rows], bool),
        "asks": np.array([has_question(speech) for speech in speeches], bool),
    }


def _make_metadata_columns(rows: Sequence[Row]) -> Fields:
    abridged = [abridge_metadata(row.get("metadata")) for row in rows]
    numbers = {text: number for number, text in enumerate(dict.fromkeys(text for text, _ in abridged))}
    return {
        "metadata": list(numbers),
        "metadata_number": np.array([numbers[text] for text, _ in abridged], np.min_scalar_type(len(numbers))),
        "is_abridged": np.array([bool(omitted_keys) for _, omitted_keys in abridged], bool),
        "omitted_keys": sorted({key for _, omitted_keys in abridged for key in omitted_keys}),
    }


class MessageTable:
    """The messages that have speech, in the order in which they were stored.

    Each column is an array with an entry for each message:

    conversation, speaker  the numbers that `conversations` and `speakers` give to their names
    number                 the message's number in its conversation
    time                   when it was said, in µs
    length, hash           the bytes of its speech, and their hash
    folded_hash            the hash of its speaker's name and speech, ignoring case and spacing
    turn_hash              the hash of its question's id if it `names_question`, or else of its own
    is_step                it names its question, and calls a tool
    asks                   it contains a question
    embedded               it is known to have a vector; `TableVectors` sets this
    is_abridged            long values of its metadata were left out
    """

    def __init__(self, blocks: Sequence[Fields] = ()) -> None:
        self.ids: list[str] = []
        self.texts = TermIndex(blocks)
        self.conversations: dict[str, int] = {}
        self.speakers: dict[str, int] = {"": 0}

        self.conversation, self.speaker, self.number, self.time, self.length = np.zeros((5, 0), np.int64)
        self.hash, self.folded_hash, self.turn_hash = np.zeros((3, 0), np.int64)
        self.names_question, self.is_step = np.zeros((2, 0), bool)
        self.turn = np.zeros(0, np.int64)
        """The position of the question that a reply refers to. Other messages point to themselves."""
        self.by_assistant, self.asks, self.embedded, self.is_repeat, self.is_abridged = np.zeros((5, 0), bool)

        self._metadata = Metadata([])
        self._omitted_keys: set[str] = set()
        self.text_number = np.zeros(0, np.int64)
        """The position of the first message with the same speaker and text, ignoring case and spacing."""
        self.neighbours: Places = np.zeros((4, 0), np.intp)
        """Each message's previous, second previous, next and second next message, as positions or NONE."""
        self._last_number: dict[str, int] = {}
        """The number of the last message in each conversation, with or without speech."""
        self._append_columns(blocks)

    def __len__(self) -> int:
        """Return the number of messages. This uses a column's length, because snapshots share the list of ids."""
        return len(self.time)

    @property
    def size(self) -> int:
        """The approximate size in memory, in bytes."""
        return self.texts.size + self._metadata.size + _ROW_BYTES * len(self)

    def extend(self, rows: Sequence[Row]) -> None:
        """Append newer messages. This can run on another thread, as long as there are no concurrent readers."""
        columns, texts = _make_columns(rows)
        if texts:
            self.texts.add(texts)
        self._append_columns([columns])

    def _append_columns(self, blocks: Sequence[Fields]) -> None:
        """Append the blocks' messages, mapping each block's conversation and speaker numbers to the table's."""
        start = len(self)
        conversations = [self.conversation]
        speakers = [self.speaker]

        for block in blocks:
            self._last_number |= block["last_numbers"]
            self.ids += block["ids"]
            self._metadata.change({}, [block["metadata"][number] for number in block["metadata_number"].tolist()])
            self._omitted_keys.update(block["omitted_keys"])
            conversations.append(_assign_numbers(self.conversations, block["groups"])[block["conversation"]])
            speakers.append(_assign_numbers(self.speakers, block["names"])[block["speaker"]])
        if len(self.ids) == start:
            return

        self.conversation = np.concatenate(conversations)
        self.speaker = np.concatenate(speakers)
        for name in _COLUMNS:
            setattr(self, name, np.concatenate([getattr(self, name), *(block[name] for block in blocks)]))

        self.embedded = np.append(self.embedded, np.zeros(len(self) - start, bool))
        self.text_number = np.append(self.text_number, _find_firsts(self.folded_hash, start))
        self.is_repeat = self.text_number != np.arange(len(self))
        self.turn = np.append(self.turn, _find_firsts(self.turn_hash, start))
        self._link_neighbours(start)

    def sort_by_chat(self, places: Places) -> Places:
        """Sort positions by conversation and turn. Within a turn, tool-calling steps come after the final answer."""
        # Build a single integer that sorts like the tuple (conversation, turn, is_step).
        keys = (self.conversation[places] * len(self) + self.turn[places]) * 2 + self.is_step[places]
        return places[np.argsort(keys, kind="stable")]

    def _link_neighbours(self, start: int) -> None:
        """Recompute the neighbours in each conversation that has new messages.

        Appending is not enough, because a regenerated answer can fall between older messages.
        """
        neighbours = np.full((len(self.neighbours), len(self)), NONE, np.intp)
        neighbours[:, :start] = self.neighbours
        places = self.sort_by_chat(_find_sharing(self.conversation, start))
        for distance in (1, 2):
            earlier = places[:-distance]
            later = places[distance:]
            same_conversation = self.conversation[earlier] == self.conversation[later]
            neighbours[PREVIOUS + distance - 1, later[same_conversation]] = earlier[same_conversation]
            neighbours[NEXT + distance - 1, earlier[same_conversation]] = later[same_conversation]
        self.neighbours = neighbours

    def find_copies(self, text: str) -> Mask:
        """Return a mask of the messages with this text, ignoring case and spacing."""
        is_copy: Mask = (self.folded_hash == hash_text(fold_text(text))) | (self.hash == hash_text(text))
        return is_copy

    async def find_failing(self, condition: Condition) -> Mask:
        """Return a mask of the messages that definitely fail a condition. Omitted values must be checked in the row."""
        await self._metadata.prepare(condition)
        fails: Mask = ~self._metadata.match_condition(condition)
        return fails & ~self.is_abridged if names_any_key(condition, self._omitted_keys) else fails

    def select(self, question: MessageQuestion) -> Mask:
        """Return a mask of the messages that are in scope for a question."""
        selected = ~self.find_recent(question)
        if (turn := self.find_open_turn(question)) != NONE:
            # Exclude messages added to other conversations since this turn began, so the context stays stable during
            # the turn.
            selected[turn:] &= (self.time[turn:] < self.time[turn]) | (
                self.conversation[turn:] == self.conversation[turn]
            )
        if question.conversation is not None:
            selected &= self.conversation == self.conversations.get(question.conversation, NONE)
        if question.since is not None:
            selected &= self.time >= question.since
        if question.until is not None:
            selected &= self.time < question.until
        return selected

    def find_open_turn(self, question: MessageQuestion) -> int:
        """Return the position of the user's current message if it is stored but unanswered, or else NONE."""
        if not question.turn or question.ongoing is None or question.ongoing not in self.conversations:
            return NONE
        places = np.flatnonzero((self.conversation == self.conversations[question.ongoing]) & ~self.is_step)
        return int(places[-1]) if len(places) and self.hash[places[-1]] == hash_text(question.turn) else NONE

    def find_recent(self, question: MessageQuestion) -> Mask:
        """Return a mask of the ongoing conversation's latest messages, which the caller already has."""
        if question.ongoing is None or question.ongoing not in self.conversations:
            return np.zeros(len(self), bool)
        recent: Mask = self.number > self._last_number[question.ongoing] - question.skip_last
        recent &= self.conversation == self.conversations[question.ongoing]
        return recent & ~np.isin(self.number, question.unseen_numbers) if question.unseen_numbers else recent


def select_top(scores: Scores, count: int) -> Places:
    """Return the positions of the highest finite scores, best first. Ties favour the newer message."""
    # Drop infinite scores, since many equal values slow down `np.partition`.
    places = np.flatnonzero(np.isfinite(scores))[::-1]
    if count < len(places):
        finite = scores[places]
        places = places[finite >= np.partition(finite, -count)[-count]]
    return places[np.argsort(-scores[places], kind="stable")[:count]]


def _assign_number(numbers: dict[str, int], name: str) -> int:
    return numbers.setdefault(name, len(numbers))


def _assign_numbers(numbers: dict[str, int], names: Sequence[str]) -> NDArray[np.int64]:
    return np.array([_assign_number(numbers, name) for name in names], np.int64)


def _find_firsts(column: NDArray[np.int64], start: int) -> Places:
    """For each position from `start` on, return the first position that has the same value."""
    if len(column) - start <= _FEW_ROWS:
        return np.array([(column == value).argmax() for value in column[start:]])

    places = _find_sharing(column, start)
    values, numbers = np.unique(column[places], return_inverse=True)
    first_places = np.full(len(values), len(column))
    np.minimum.at(first_places, numbers, places)  # `return_index` would need a stable sort, which is much slower.
    return first_places[numbers[places >= start]]


def _find_sharing(column: NDArray[np.int64], start: int) -> Places:
    """Return all positions from `start` on, preceded by any earlier positions that share a value with them."""
    if not start:
        return np.arange(len(column))
    earlier = np.flatnonzero(np.isin(column[:start], column[start:], kind="sort"))
    return np.append(earlier, np.arange(start, len(column)))
