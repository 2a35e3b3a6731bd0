"""Add prompt cache breakpoints for providers that require them.

The provider marks the last message, but later requests omit that question's context, so the cache would miss. We
therefore also mark the message before the question for Anthropic, and the two previous questions for OpenAI.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from langchain.agents.middleware.types import ModelRequest
from langchain_core.messages import AnyMessage, BaseMessage

from mnemolog.domain.chat.model_apis.caching import add_openai_breakpoints

_CACHE_CONTROL = "cache_control"
_ROLES = {"human": "user", "ai": "assistant", "tool": "tool"}
_MOST_OTHER_BREAKPOINTS = 1
"""A request allows four breakpoints. The cache setting, the tools and this module each use one."""


def count_breakpoints(messages: Iterable[BaseMessage | None]) -> int:
    """Return how many content blocks have a breakpoint."""
    contents = [message.content for message in messages if message]
    return sum(
        isinstance(block, dict) and _CACHE_CONTROL in block
        for blocks in contents
        if isinstance(blocks, list)
        for block in blocks
    )


def choose_cache_control(settings: Mapping[str, Any], other_breakpoints: int) -> Any:
    """Return the breakpoint requested by the settings, or None if there is none or the limit is reached."""
    return settings.get(_CACHE_CONTROL) if other_breakpoints <= _MOST_OTHER_BREAKPOINTS else None


def add_breakpoint(messages: Sequence[AnyMessage], cache_control: Any) -> list[AnyMessage]:
    """Add a breakpoint to the last text block. Anthropic does not allow breakpoints on reasoning or blank text."""
    cacheable = list(messages)
    for place, message in reversed([*enumerate(messages)]):
        content = [message.content] if isinstance(message.content, str) else message.content
        blocks = [{"type": "text", "text": block} if isinstance(block, str) else block for block in content]
        text_indexes = [
            number for number, block in enumerate(blocks) if block.get("type") == "text" and block["text"].strip()
        ]
        if text_indexes:
            blocks[text_indexes[-1]] = {_CACHE_CONTROL: cache_control, **blocks[text_indexes[-1]]}
            cacheable[place] = message.model_copy(update={"content": blocks})
            break
    return cacheable


def add_question_breakpoints(request: ModelRequest[Any]) -> ModelRequest[Any]:
    """Add OpenAI cache breakpoints to a request, if its settings or model enable that cache."""
    fields = vars(request.model)
    option_sources = (request.model_settings, fields, fields.get("model_kwargs"), fields.get("extra_body"))

    instructions = {"role": "system", "content": request.system_message.content if request.system_message else ""}
    plain = [{"role": _ROLES.get(message.type), "content": message.content} for message in request.messages]
    _, *cacheable = add_openai_breakpoints([instructions, *plain], option_sources, "text")

    messages = [
        message if new is old else message.model_copy(update={"content": new["content"]})
        for message, old, new in zip(request.messages, plain, cacheable, strict=True)
    ]
    return request.override(messages=messages)
