"""Group a question and its short replies into an *exchange*, because "Yes" is meaningless on its own.

An exchange is ranked like a single message, and is included either whole or not at all.
"""

from __future__ import annotations

from typing import NamedTuple, TypeVar

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.messages.table import Mask, MessageTable, Places
from mnemolog.projections.shared_work import compute_once
from mnemolog.recall.weights import WEIGHTS

_MOST_QUESTIONS = 4
"""Longer chains of questions are split so that they can fit in a budget."""
_Value = TypeVar("_Value", bound=np.generic)


class Exchanges(NamedTuple):
    """Exchanges stored as slices of one array: exchange `i` is `places[starts[i] : ends[i]]`.

    `places` contains table positions, grouped by chat. For the exchanges (4, 5) and (8, 9, 10), `places` is [4, 5, 8,
    9, 10], `starts` is [0, 2] and `ends` is [2, 5].
    """

    places: Places
    starts: Places
    ends: Places

    @property
    def questions(self) -> Places:
        """The position of each exchange's first message."""
        return self.places[self.starts]

    def keep(self, allowed: Mask) -> Exchanges:
        """Return the exchanges that contain at least one message in `allowed`."""
        is_kept = np.logical_or.reduceat(allowed[self.places], self.starts)
        return Exchanges(self.places, self.starts[is_kept], self.ends[is_kept])

    def list_places(self, exchange: int) -> list[int]:
        """Return the positions of one exchange's messages."""
        return list(self.places[self.starts[exchange] : self.ends[exchange]].tolist())


def flag_replies(follows: Mask, same_speaker: Mask, asks: Mask, byte_counts: NDArray[np.int64]) -> Mask:
    """Flag the messages that belong to the same exchange as the previous one. Messages must be in chat order.

    `follows` and `same_speaker` compare each message with the previous one.
    """
    may_reply = follows & (byte_counts <= WEIGHTS.short_reply_bytes)
    # "Yes. What time?" is a reply, but a second question from the same speaker is not.
    is_reply: Mask = may_reply & _shift(asks) & ~(asks & same_speaker)

    # Split long chains of questions. The depth is the distance from the last non-reply.
    positions = np.arange(len(asks))
    depths = positions - np.maximum.accumulate(np.where(is_reply, 0, positions))
    is_reply &= ~asks | (depths % _MOST_QUESTIONS != 0)

    # Include up to two more short messages, because an answer may follow a filler such as "Hmm", or be corrected.
    may_add = may_reply & ~asks
    is_second = may_add & _shift(is_reply & ~asks) & (same_speaker | _shift(same_speaker))
    is_third = may_add & _shift(is_second) & same_speaker
    return is_reply | is_second | is_third


def is_continued(table: MessageTable, place: int) -> bool:
    """Return whether a message is followed by another in its conversation.

    Timestamps are compared, because an import can append older messages.
    """
    later = slice(place + 1, None)
    return bool(
        ((table.conversation[later] == table.conversation[place]) & (table.time[later] >= table.time[place])).any()
    )


def share_exchanges(table: MessageTable, among: Mask) -> tuple[Exchanges, NDArray[np.int64]]:
    """Return the results of `find_exchanges` and `number_exchanges`, computed once per context."""

    def find_and_number() -> tuple[Exchanges, NDArray[np.int64]]:
        exchanges = find_exchanges(table, among)
        return exchanges, number_exchanges(table, exchanges)

    # Snapshots of a table share one term index, so the cache key also includes the mask, whose length tells them apart.
    return compute_once((table.texts, among.tobytes()), find_and_number)


def find_exchanges(table: MessageTable, among: Mask) -> Exchanges:
    """Find the questions among these messages, each with the short replies that follow it."""
    places = table.sort_by_chat(np.flatnonzero(among & ~table.is_step))
    before = _shift(places)

    # Require consecutive numbers, because a reply may have answered a message that was since erased.
    follows = table.number[places] == table.number[before] + 1
    # If a message references its question, compare turns instead of numbers.
    follows = np.where(table.names_question[places], table.turn[places] == table.turn[before], follows)
    follows &= (table.conversation[places] == table.conversation[before]) & (places != places[:1])

    # Assign a number to each combination of name and role.
    speakers = 2 * table.speaker + table.by_assistant
    is_reply = flag_replies(follows, speakers[places] == speakers[before], table.asks[places], table.length[places])

    # Keep each reply and the message before it. Every non-reply starts an exchange.
    is_member = is_reply | _shift(is_reply, -1)
    starts = np.flatnonzero(~is_reply[is_member])
    return Exchanges(places[is_member], starts, np.append(starts, np.count_nonzero(is_member))[1:])


def number_exchanges(table: MessageTable, exchanges: Exchanges) -> NDArray[np.int64]:
    """Assign each text a number for deduplication. Questions are only duplicates if their replies match too."""
    places, starts, ends = exchanges
    depths = np.arange(len(places)) - np.repeat(starts, ends - starts)
    # Hash each exchange. The factors make the hash order-dependent, and are odd so that overflow loses no bits.
    hashes = np.add.reduceat(table.folded_hash[places] * (2 * depths + 1), starts)

    # Text numbers are table positions, so numbers from `len(table)` upwards are unused.
    numbers = table.text_number.copy()
    numbers[exchanges.questions] = len(table) + np.unique(hashes, return_inverse=True)[1]
    return numbers


def attach_exchanges(
    table: MessageTable, exchanges: Exchanges, numbers: NDArray[np.int64], chosen: Places, shown: Places
) -> dict[int, list[int]]:
    """Find the messages that should be shown along with each chosen message.

    These are its replies, and any duplicates of exchanges that are shown. "Any allergy?" and "Yes" may refer to a
    different person in each chat, so a duplicate is attached to the preceding shown message in its own chat. `numbers`
    comes from `number_exchanges`.
    """
    questions = exchanges.questions
    attached = {
        int(questions[exchange]): exchanges.list_places(exchange)[1:]
        for exchange in np.flatnonzero(flag_among(questions, chosen)).tolist()
    }

    # Find the exchanges that are not shown themselves, but duplicate one that is.
    copies = np.flatnonzero(flag_among(numbers[questions], numbers[shown]) & ~flag_among(questions, shown))
    if not len(copies):
        return attached

    copy_places = questions[copies]
    copy_chats = table.conversation[copy_places]
    shown_chats = table.conversation[shown]
    has_copy = flag_among(shown_chats, copy_chats)

    # Attach each distinct duplicate to the preceding shown message in its chat.
    for place, chat in zip(shown[has_copy].tolist(), shown_chats[has_copy].tolist(), strict=True):
        end = shown[(shown_chats == chat) & (shown > place)].min(initial=len(table))
        following = copies[(copy_chats == chat) & (copy_places > place) & (copy_places < end)]
        following = following[numbers[questions[following]] != numbers[place]]
        _, firsts = np.unique(numbers[questions[following]], return_index=True)
        for exchange in following[firsts].tolist():
            attached.setdefault(place, []).extend(exchanges.list_places(exchange))

    return attached


def flag_among(numbers: NDArray[np.int64], others: NDArray[np.int64]) -> Mask:
    """A faster `np.isin` for small non-negative integers, which avoids sorting."""
    is_among: Mask = np.bincount(others, minlength=numbers.max(initial=0) + 1)[numbers] > 0
    return is_among


def _shift(values: NDArray[_Value], steps: int = 1) -> NDArray[_Value]:
    """A faster `np.roll`. Its usual overhead would exceed the actual work here."""
    return np.concatenate([values[-steps:], values[:-steps]])
