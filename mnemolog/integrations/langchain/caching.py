"""Keep the prompt caches working that are written only at a mark (a cache breakpoint).

The provider marks the last message. No later request repeats a question together with its context, so the history
needs marks, too: for Anthropic on the message before the question, and for OpenAI on the two previous questions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from langchain.agents.middleware.types import ModelRequest
from langchain_core.messages import AnyMessage, BaseMessage

from mnemolog.domain.model_apis.caching import add_openai_breakpoints

_MARK = "cache_control"
_ROLES = {"human": "user", "ai": "assistant", "tool": "tool"}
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


def mark_questions(request: ModelRequest[Any]) -> ModelRequest[Any]:
    """Return a request with OpenAI's marks, if its settings or its model name that cache."""
    fields = vars(request.model)
    holders = (request.model_settings, fields, fields.get("model_kwargs"), fields.get("extra_body"))

    instructions = {"role": "system", "content": request.system_message.content if request.system_message else ""}
    plain = [{"role": _ROLES.get(message.type), "content": message.content} for message in request.messages]
    _, *marked = add_openai_breakpoints([instructions, *plain], holders, "text")

    messages = [
        message if new is old else message.model_copy(update={"content": new["content"]})
        for message, old, new in zip(request.messages, plain, marked, strict=True)
    ]
    return request.override(messages=messages)
