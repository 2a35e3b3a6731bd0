"""Find the answers of a question, and the question of an answer.

The answer of a turn names its question. Any other message of the assistant belongs to the last question before it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import replace

from mnemolog.domain.ports.queries import Filter, MessageRow, PageEnd
from mnemolog.domain.speech import NO_WORDS
from mnemolog.service.paging import MAX_LIMIT, ROWS_AT_ONCE
from mnemolog.service.ports import Ports


def make_filter(row: MessageRow) -> Filter:
    """Return the filter for a message's conversation."""
    return Filter(row["agent"], row["invoker"], row["group"])


async def iterate_after(ports: Ports, tenant: str, conversation: Filter, after: PageEnd) -> AsyncIterator[MessageRow]:
    """Yield the messages of a conversation from a place on."""
    while True:
        rows = await ports.queries.messages(tenant, conversation, 0, ROWS_AT_ONCE, after)
        for row in rows:
            yield row
        if len(rows) < ROWS_AT_ONCE:
            return
        after = PageEnd(rows[-1]["created"], rows[-1]["id"])


async def read_answers(ports: Ports, tenant: str, question: MessageRow) -> list[MessageRow]:
    """Return the answers that name a question, oldest first. If there are none, return those that follow it."""
    naming, following = [], []
    is_same_turn = True
    after = PageEnd(question["created"], question["id"])
    async for row in iterate_after(ports, tenant, make_filter(question), after):
        is_same_turn &= row["role"] != "USER"
        if row.get("question") == question["id"]:
            naming.append(row)
        elif is_same_turn and row["role"] == "ASSISTANT" and "question" not in row:
            following.append(row)
    return naming or following


def choose_answer(answers: Sequence[MessageRow]) -> MessageRow | None:
    """Return the answer that counts: the newest one with words. One that is withdrawn yields to any other."""
    with_words = [row for row in answers if row["content"] != NO_WORDS]
    return max(with_words, key=lambda row: (not row.get("withdrawn"), row["number"]), default=None)


async def read_regenerated(ports: Ports, tenant: str, question: MessageRow) -> MessageRow | None:
    """Return the answer that a regeneration has stored for a question, if it stands."""
    answers = await read_answers(ports, tenant, question)
    return choose_answer([row for row in answers if row.get("regenerated") and not row.get("withdrawn")])


async def read_question(ports: Ports, tenant: str, message: MessageRow) -> MessageRow | None:
    """Return a question itself, or that of an answer. None if it has none, or if that is erased."""
    if message["role"] != "ASSISTANT":
        return message if message["role"] == "USER" else None
    if "question" in message:
        row = await ports.queries.message(tenant, message["question"])
        # A publisher may name any id.
        return row if row and row["role"] == "USER" and make_filter(row) == make_filter(message) else None
    questions = replace(make_filter(message), role="USER")
    count = min(await count_later(ports, tenant, message) + 1, MAX_LIMIT)
    rows = await ports.queries.latest_messages(tenant, questions, count)
    return next((row for row in reversed(rows) if row["number"] < message["number"]), None)


async def count_later(ports: Ports, tenant: str, message: MessageRow) -> int:
    """Return how many messages were added after one, including those that are erased."""
    rows = await ports.queries.latest_messages(tenant, make_filter(message), 1)
    return max(rows[-1]["number"] - message["number"], 0) if rows else 0
