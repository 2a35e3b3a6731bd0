"""A question and its short replies are one exchange: "Yes" says nothing alone, and something else after each question.

The ranking chooses an exchange as it does one message, and a block has all of its lines or none.
"""

from __future__ import annotations

from typing import NamedTuple, TypeVar

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.messages.table import Mask, MessageTable, Places
from mnemolog.projections.shared_work import compute_once
from mnemolog.recall.weights import WEIGHTS

_MOST_QUESTIONS = 4
"""A longer chain of questions that answer each other is split, or it would fit no budget."""
_Value = TypeVar("_Value", bound=np.generic)


class Exchanges(NamedTuple):
    """Some exchanges, as slices of one array: exchange `i` is `places[starts[i] : ends[i]]`.

    `places` has positions in the table, chat by chat. The exchanges (4, 5) and (8, 9, 10) have the places [4, 5, 8, 9,
    10], the starts [0, 2] and the ends [2, 5].
    """

    places: Places
    starts: Places
    ends: Places

    @property
    def questions(self) -> Places:
        """The position of each exchange's first message."""
        return self.places[self.starts]

    def keep(self, allowed: Mask) -> Exchanges:
        """Return the exchanges that have an allowed message."""
        is_kept = np.logical_or.reduceat(allowed[self.places], self.starts)
        return Exchanges(self.places, self.starts[is_kept], self.ends[is_kept])

    def list_places(self, exchange: int) -> list[int]:
        """Return the positions of one exchange's messages."""
        return list(self.places[self.starts[exchange] : self.ends[exchange]].tolist())


def flag_replies(follows: Mask, same_speaker: Mask, asks: Mask, byte_counts: NDArray[np.int64]) -> Mask:
    """Return which messages, in the order of their chats, belong to the exchange of the one before them.

    `follows` and `same_speaker` compare each message with the one before it. The first follows none.
    """
    may_reply = follows & (byte_counts <= WEIGHTS.short_reply_bytes)
    # "Yes. What time?" is a reply, but a second question of the same speaker is not.
    is_reply: Mask = may_reply & _shift(asks) & ~(asks & same_speaker)

    # Split long chains of questions. A depth is the distance from the last message that is no reply.
    positions = np.arange(len(asks))
    depths = positions - np.maximum.accumulate(np.where(is_reply, 0, positions))
    is_reply &= ~asks | (depths % _MOST_QUESTIONS != 0)

    # The answer may come after "Hmm" or the asker's "Take your time", and may be corrected at once.
    may_add = may_reply & ~asks
    is_second = may_add & _shift(is_reply & ~asks) & (same_speaker | _shift(same_speaker))
    is_third = may_add & _shift(is_second) & same_speaker
    return is_reply | is_second | is_third


def is_continued(table: MessageTable, place: int) -> bool:
    """Tell whether anything was said after a message in its conversation. An import may add what was said before."""
    later = slice(place + 1, None)
    return bool(
        ((table.conversation[later] == table.conversation[place]) & (table.time[later] >= table.time[place])).any()
    )


def share_exchanges(table: MessageTable, among: Mask) -> tuple[Exchanges, NDArray[np.int64]]:
    """Return the results of `find_exchanges` and `number_exchanges`, which all searches of a context share."""

    def find_and_number() -> tuple[Exchanges, NDArray[np.int64]]:
        exchanges = find_exchanges(table, among)
        return exchanges, number_exchanges(table, exchanges)

    # All snapshots of a table have its index of terms, and the mask's length tells them apart.
    return compute_once((table.texts, among.tobytes()), find_and_number)


def find_exchanges(table: MessageTable, among: Mask) -> Exchanges:
    """Return the exchanges among some messages: each is a question with the short replies that follow it."""
    places = table.sort_by_chat(np.flatnonzero(among & ~table.is_step))
    before = _shift(places)

    # The table has no erased messages, and a reply may have answered one of these.
    follows = table.number[places] == table.number[before] + 1
    # A message that names its question follows a message of the same turn, whatever their numbers.
    follows = np.where(table.names_question[places], table.turn[places] == table.turn[before], follows)
    follows &= (table.conversation[places] == table.conversation[before]) & (places != places[:1])

    # One number for each combination of name and role.
    speakers = 2 * table.speaker + table.by_assistant
    is_reply = flag_replies(follows, speakers[places] == speakers[before], table.asks[places], table.length[places])

    # Keep the replies and the message before each. An exchange starts at each of these that is no reply.
    is_member = is_reply | _shift(is_reply, -1)
    starts = np.flatnonzero(~is_reply[is_member])
    return Exchanges(places[is_member], starts, np.append(starts, np.count_nonzero(is_member))[1:])


def number_exchanges(table: MessageTable, exchanges: Exchanges) -> NDArray[np.int64]:
    """Return the text numbers, changed so that questions count as copies only if their replies are equal, too."""
    places, starts, ends = exchanges
    depths = np.arange(len(places)) - np.repeat(starts, ends - starts)
    # One hash for each exchange. The factors make it depend on the order, and are odd so that overflow loses no bit.
    hashes = np.add.reduceat(table.folded_hash[places] * (2 * depths + 1), starts)

    # Text numbers are positions in the table, so those from its length on are free.
    numbers = table.text_number.copy()
    numbers[exchanges.questions] = len(table) + np.unique(hashes, return_inverse=True)[1]
    return numbers


def attach_exchanges(
    table: MessageTable, exchanges: Exchanges, numbers: NDArray[np.int64], chosen: Places, shown: Places
) -> dict[int, list[int]]:
    """Return the messages to attach to each chosen one: its replies, and the exchanges that a shown copy represents.

    "Any allergy?" and "Yes" may be about a different person in each chat, so such an exchange is attached to the last
    shown message before it in its own chat. `numbers` is the result of `number_exchanges`.
    """
    questions = exchanges.questions
    attached = {
        int(questions[exchange]): exchanges.list_places(exchange)[1:]
        for exchange in np.flatnonzero(flag_among(questions, chosen)).tolist()
    }

    # The indexes of the exchanges that are not shown, but equal one that is.
    copies = np.flatnonzero(flag_among(numbers[questions], numbers[shown]) & ~flag_among(questions, shown))
    if not len(copies):
        return attached

    copy_places = questions[copies]
    copy_chats = table.conversation[copy_places]
    shown_chats = table.conversation[shown]
    has_copy = flag_among(shown_chats, copy_chats)

    # Each shown message gets the copies between itself and the next shown message of its chat, each text once.
    for place, chat in zip(shown[has_copy].tolist(), shown_chats[has_copy].tolist(), strict=True):
        end = shown[(shown_chats == chat) & (shown > place)].min(initial=len(table))
        following = copies[(copy_chats == chat) & (copy_places > place) & (copy_places < end)]
        following = following[numbers[questions[following]] != numbers[place]]
        _, firsts = np.unique(numbers[questions[following]], return_index=True)
        for exchange in following[firsts].tolist():
            attached.setdefault(place, []).extend(exchanges.list_places(exchange))

    return attached


def flag_among(numbers: NDArray[np.int64], others: NDArray[np.int64]) -> Mask:
    """Return which of some small numbers, none negative, are among others. `np.isin` would sort them."""
    is_among: Mask = np.bincount(others, minlength=numbers.max(initial=0) + 1)[numbers] > 0
    return is_among


def _shift(values: NDArray[_Value], steps: int = 1) -> NDArray[_Value]:
    """Return for each entry the one before it, or with -1 the one after it. The ends wrap around.

    This is `np.roll` without its overhead, which exceeds the work here.
    """
    return np.concatenate([values[-steps:], values[:-steps]])
