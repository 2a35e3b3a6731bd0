"""Find the message in whatever a model client returns: a whole response, its items, or stream chunks.

Chat Completions  {"choices": [{"message": MESSAGE}]}, or "delta" in a chunk
Responses         {"output": [ITEM, …]}
Anthropic         MESSAGE
Gemini            {"candidates": [{"content": {"role": "model", "parts": [PART, …]}}]}
Bedrock           {"output": {"message": MESSAGE}}
Ollama            {"message": MESSAGE}, or {"response": TEXT, "done": true}
Mistral's stream  {"data": {"choices": […]}}
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from mnemolog.domain.chat.model_apis.events import join_pieces
from mnemolog.domain.chat.model_apis.parts import get_text, join_parts

_MESSAGE_TYPES = ("message", "message.output", "model_output")  # reply items that contain their own parts
_MAX_WRAPPINGS = 4
_REQUEST_FIELD = re.compile(
    r".*(?:instructions?|history|request|http_?response)|(?:system|input)?_?(?:prompts?|messages|input)(?:_?text)?"
    r"|system|context|contents|tools|body",
    re.IGNORECASE,
)
"""Matches fields that echo the request, such as `instructions`, `chat_history` or `system_prompt`."""
_MAX_DEPTH = 24


def find_message(reply: Any) -> Mapping[str, Any]:
    """Return the message in a reply. A reply without a known wrapper is treated as the message itself."""
    for _ in range(_MAX_WRAPPINGS):
        if not isinstance(reply, Mapping) or (inner := _unwrap(reply)) is None:
            break
        reply = inner
    return reply if isinstance(reply, Mapping) else {"content": reply}


def flatten_content(content: Sequence[Any]) -> list[Any]:
    """Flatten a reply's content into a list of parts. The content may include nested messages or text fragments."""
    if all(element is None or isinstance(element, str) for element in content):
        return [join_pieces([element or "" for element in content])]
    # Skip any earlier messages that the response echoes from the request.
    start = max((place + 1 for place, element in enumerate(content) if is_from_request(element)), default=0)
    parts: list[Any] = []
    for element in content[start:]:
        if isinstance(element, Mapping) and element.get("type") in _MESSAGE_TYPES:
            text, other_parts = join_parts(list_parts(element), by_assistant=True)
            parts += [{"type": "text", "text": text}, *other_parts]
        else:
            parts.append(element)
    return parts


def is_from_request(item: Any) -> bool:
    """Return whether a reply item repeats a message from the request."""
    return isinstance(item, Mapping) and (
        item.get("role") in ("user", "system", "developer") or item.get("type") in ("user_input", "message.input")
    )


def strip_request(value: Any, depth: int = 0) -> Any:
    """Remove the fields and messages that repeat the request, including its instructions and context."""
    if isinstance(value, Mapping) and depth < _MAX_DEPTH:
        kept = (name for name in value if not _REQUEST_FIELD.fullmatch(str(name)))
        return {name: strip_request(value[name], depth + 1) for name in kept}
    if isinstance(value, list | tuple) and depth < _MAX_DEPTH:
        return [strip_request(element, depth + 1) for element in value if not is_from_request(element)]
    return value


def find_other_words(message: Mapping[str, Any]) -> str:
    """Return a refusal or an audio transcript, which OpenAI sends alongside empty content."""
    match message:
        case {"refusal": str(text)} if text:
            return text
        case {"audio": {"transcript": str(text)}}:
            return text
        case _:
            return ""


def _unwrap(reply: Mapping[str, Any]) -> Any:
    """Remove one wrapper from a response or chunk, or return None if it is already a message.

    Message cases come first, so that a message's fields are not mistaken for wrappers.
    """
    match reply:
        # This is Gemini's message format.
        case {"role": "model" | "assistant", "parts": [*parts]} if not (reply.get("content") or reply.get("text")):
            return {"content": _merge_texts(parts)}
        case {"role": str()} | {"content": str() | [*_]} if "outputs" not in reply:
            return None
        case {"choices": [*choices]} | {"candidates": [*choices]}:
            # Select the choice with index 0, which may be missing from this chunk.
            return next((choice for choice in choices if isinstance(choice, Mapping) and not choice.get("index")), {})
        case {"message": {} as inner} | {"delta": {} as inner} | {"content": {} as inner}:
            return inner
        case {"output": [*items]} | {"outputs": [*items]} | {"steps": [*items]}:
            return items
        case {"parts": [*parts]}:
            return {"content": _merge_texts(parts)}
        case {"data": {"choices": _} as inner} | {"output": {"message": _} as inner} | {"response": {} as inner}:
            return inner
        case {"response": str(text), "done": _}:
            return text
        case _:
            return None


def _merge_texts(parts: Sequence[Any]) -> list[Any]:
    """Replace text parts with plain strings, so that they are joined without a separator, as Gemini requires."""
    return [part if (text := get_text(part)) is None else text for part in parts]


def is_chunk(element: Any) -> bool:
    """Return whether an element looks like a whole response or message, rather than a typed part."""
    if not isinstance(element, Mapping) or get_text(element) is not None:
        return False
    if element.get("type") is not None:
        return element["type"] in ("AIMessageChunk", "ai")  # LangChain's chunk and message
    return _unwrap(element) is not None or "content" in element


def list_parts(message: Mapping[str, Any]) -> Sequence[Any]:
    """Return a message's content as a list."""
    content = message.get("content", message.get("text"))
    return content if isinstance(content, list | tuple) else [content]
