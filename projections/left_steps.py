"""Find tool-calling replies to withdrawn questions. Their tool calls are kept, but their text is ignored."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any

from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.steps import read_calls
from mnemolog.projections.merging import gather

_Row = Mapping[str, Any]


async def find_left_steps(rows: Iterable[_Row], read_question: Callable[[Any], Awaitable[_Row | None]]) -> set[str]:
    """Return the ids of replies that contain both text and a tool call, and whose question is withdrawn.

    `read_question(row)` returns the question that a reply refers to, or else the preceding question.
    """
    steps = [row for row in rows if row["content"] != NO_WORDS and not row.get("withdrawn") and read_calls(row)]
    questions = await gather(map(read_question, steps))
    return {
        step["id"] for step, question in zip(steps, questions, strict=True) if question and question.get("withdrawn")
    }
