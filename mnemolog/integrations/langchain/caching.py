"""Keep Anthropic's prompt cache working.

The cache is written only at a mark (a cache breakpoint), and the setting `cache_control` marks the last message. No
later request repeats a question together with its context, so the message before the question needs a mark, too.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from langchain_core.messages import AnyMessage, BaseMessage

_MARK = "cache_control"
_MOST_OTHER_MARKS = 1
"""A request may have four marks. The setting, the tools and this module take one each."""


def count_marks(messages: Iterable[BaseMessage | None]) -> int:
    """Return how many content blocks have a mark."""
    contents = [message.content for message in messages if message]
    return sum(
        isinstance(block, dict) and _MARK in block
        for blocks in contents
        if isinstance(blocks, list)
        for block in blocks
    )


def choose_mark(settings: Mapping[str, Any], other_marks: int) -> Any:
    """Return the mark that a request's settings ask for; None if they ask for none, or there is no room for another."""
    return settings.get(_MARK) if other_marks <= _MOST_OTHER_MARKS else None


def mark_last_text(messages: Sequence[AnyMessage], mark: Any) -> list[AnyMessage]:
    """Return the messages with a mark on the last text block. Anthropic rejects marks on reasoning or empty text."""
    marked = list(messages)
    for place, message in reversed([*enumerate(messages)]):
        content = [message.content] if isinstance(message.content, str) else message.content
        blocks = [{"type": "text", "text": block} if isinstance(block, str) else block for block in content]
        if texts := [
            number for number, block in enumerate(blocks) if block.get("type") == "text" and block["text"].strip()
        ]:
            blocks[texts[-1]] = {_MARK: mark, **blocks[texts[-1]]}
            marked[place] = message.model_copy(update={"content": blocks})
            break
    return marked
