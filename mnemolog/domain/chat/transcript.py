"""Group the messages of a conversation into turns.

1. A turn starts with a user message, called its question.
2. A reply belongs to the question that it references. Any other message belongs to the last question before it.
3. A pending message is hidden until a step, note or answer references it. Messages in one batch are accepted together.
4. Any later message can also accept a batch. This covers questions that reached the model but got no reply.

A *step* is a reply with a tool call, or a tool result. A *note* is a hidden message without text, which mnemolog uses
for bookkeeping.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Generic, NamedTuple, TypeVar

from mnemolog.domain.chat.bookkeeping import is_note
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.steps import is_step

PENDING = "mnemolog.pending"
"""The metadata key for a message that a guard may still block. Its value is true, or the name of its batch."""
ACCEPTS = "mnemolog.accepts"
"""The metadata key that names the batch of pending messages which a message accepts."""
FOLLOWS = "mnemolog.follows"
"""The metadata key that records which message preceded a relayed question in its request."""
_Item = TypeVar("_Item")
_Row = TypeVar("_Row", bound=Mapping[str, Any])


class Link(NamedTuple):
    """The fields that determine a message's turn. `question` is the id of the message that it answers."""

    id: str
    number: int | None
    role: str
    question: str | None


class _Turn(NamedTuple, Generic[_Item]):
    began: str
    items: list[_Item]


def split_turns(rows: Sequence[_Row]) -> list[list[_Row]]:
    """Group messages, given in storage order, into turns."""
    return _split(rows, lambda row: Link(row["id"], row.get("number"), row["role"], row.get("question")))


def order_by_turn(items: Sequence[_Item], describe: Callable[[_Item], Link]) -> list[_Item]:
    """Reorder items so that each reply follows its question.

    A reply can be stored after later questions if turns overlap or it was regenerated.
    """
    return [item for turn in _split(items, describe) for item in turn]


def order_rows(rows: Sequence[_Row]) -> list[_Row]:
    """Reorder rows so that each reply follows its question."""
    return [row for turn in split_turns(rows) for row in turn]


def _split(items: Sequence[_Item], describe: Callable[[_Item], Link]) -> list[list[_Item]]:
    """Group items by question, starting with replies whose question precedes the first item."""
    links = [describe(item) for item in items]
    turns: dict[str, _Turn[_Item]] = {}
    older_turns: dict[str, list[_Item]] = {}
    last_question = ""  # Messages before the first question are grouped under this key.

    for index, (item, link) in enumerate(zip(items, links, strict=True)):
        question = link.question or last_question
        if link.role.upper() == "USER":
            question = last_question = link.id

        if question in turns:
            turns[question].items.append(item)
        elif question == last_question:
            turns[question] = _Turn(_get_timestamp(question), [item])
        elif question in older_turns or _is_before_first(question, links, index):
            older_turns.setdefault(question, []).append(item)
        else:
            # Cap the timestamp at the reply's, since an import gives erased questions placeholder ids.
            _insert_turn(turns, question, _Turn(_get_timestamp(min(question, link.id)), [item]))

    return [*(older_turns[question] for question in sorted(older_turns)), *(turn.items for turn in turns.values())]


def _get_timestamp(identifier: str) -> str:
    """Return the prefix of an id that encodes its time in ms."""
    return identifier[: len("00000000-0000")]


def _is_before_first(question: str, links: Sequence[Link], reply_index: int) -> bool:
    """Return whether a reply's question is missing because it precedes these messages, not because it was erased.

    If the timestamps are equal, as within a batch or import, a gap in the message numbers before the reply indicates an
    erasure. Exports have no numbers, but they always contain the whole conversation.
    """
    asked, began = _get_timestamp(question), _get_timestamp(links[0].id)
    if asked != began:
        return asked < began

    previous, reply = links[max(reply_index - 1, 0)].number, links[reply_index].number
    return previous is not None and reply is not None and reply <= previous + 1


def _insert_turn(turns: dict[str, _Turn[_Item]], erased_question: str, turn: _Turn[_Item]) -> None:
    """Insert a turn at its erased question's position, so that its replies don't appear to answer a later question."""
    later_turns = []
    while turns and next(reversed(turns.values())).began > turn.began:
        later_turns.append(turns.popitem())

    turns[erased_question] = turn
    turns.update(reversed(later_turns))


def get_pending_batch(row: Mapping[str, Any]) -> str | None:
    """Return the name of a pending message's batch, or None if it is not pending. A single message uses its own id."""
    batch = read_metadata(row, PENDING)
    if batch is True:
        batch = row["id"]
    return batch if isinstance(batch, str) else None


def read_metadata(row: Mapping[str, Any], key: str) -> object:
    """Return one value of a stored message's metadata, or None."""
    metadata = row.get("metadata") or ""
    return json.loads(metadata).get(key) if key in metadata else None  # the substring test saves parsing most rows


def find_pending(rows: Sequence[Mapping[str, Any]]) -> set[str]:
    """Return the ids of the pending messages that have not been accepted. An empty reply does not accept a message."""
    batch_by_id = {row["id"]: batch for row in rows if (batch := get_pending_batch(row))}

    accepted = set()
    for row in rows:
        is_reply = row.get("question") in batch_by_id and row["id"] not in batch_by_id
        if is_reply and not _is_empty_reply(row):
            accepted.add(batch_by_id[row["question"]])
        if isinstance(named_batch := read_metadata(row, ACCEPTS), str):
            accepted.add(named_batch)
    return {identifier for identifier, batch in batch_by_id.items() if batch not in accepted}


def _is_empty_reply(row: Mapping[str, Any]) -> bool:
    return row["content"] == NO_WORDS and not is_step(row) and not is_note(row)


def list_speaking(rows: Sequence[_Row]) -> list[_Row]:
    """Return the rows that count as speech, excluding withdrawn rows and the steps of withdrawn questions."""
    abandoned_steps: set[str] = set()
    for turn in split_turns(rows):
        if turn[0]["role"] == "USER" and turn[0].get("withdrawn"):
            abandoned_steps.update(row["id"] for row in turn if is_step(row))
    return [row for row in rows if not row.get("withdrawn") and row["id"] not in abandoned_steps]


def drop_pending(rows: Sequence[_Row]) -> list[_Row]:
    """Remove the pending messages that have not been accepted."""
    pending_ids = find_pending(rows)
    return [row for row in rows if row["id"] not in pending_ids]
