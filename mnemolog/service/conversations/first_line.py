"""Find a line to label a conversation that has no title."""

from __future__ import annotations

import re

from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.transcript import drop_pending, get_pending_batch
from mnemolog.domain.ports.queries import ConversationSpan, Filter, MessageRow
from mnemolog.projections.queries import StoreQueries

_MAX_CHARACTERS = 120
_OPENING_MESSAGES = 5
_LINE = re.compile(rf"^[ \t]*(?!```|~~~)(\S.{{0,{_MAX_CHARACTERS}}})", re.MULTILINE)
"""The start of a line that is neither empty nor a code fence."""


async def find_first_line(queries: StoreQueries, tenant: str, span: ConversationSpan) -> str | None:
    """Return the first line of dialogue.

    Return None if the conversation has a title, or if its first few messages contain no dialogue.
    """
    if span.title:
        return None
    if not get_pending_batch(span.first) and (line := _cut_line(span.first)):
        return line
    conversation = Filter(agent=span.first["agent"], invoker=span.first["invoker"], group=span.first["group"])
    rows = await queries.messages(tenant, conversation, 0, _OPENING_MESSAGES)
    return next(filter(None, map(_cut_line, drop_pending(rows))), None)


def _cut_line(row: MessageRow) -> str | None:
    """Return a message's first line, truncated, or None if the message cannot label a conversation.

    System prompts are the same in every conversation, and withdrawn text must not appear as a label.
    """
    if row["role"] not in {"USER", "ASSISTANT"} or row.get("withdrawn") or row["content"] == NO_WORDS:
        return None
    match = _LINE.search(row["content"])
    if match is None:
        return None
    line = match[1].rstrip()
    return line if len(line) <= _MAX_CHARACTERS else f"{line[: _MAX_CHARACTERS - 1]}…"
