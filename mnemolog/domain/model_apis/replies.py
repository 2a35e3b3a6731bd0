"""Find the message in whatever a model's client returns: a whole response, its items, or the chunks of a stream."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from mnemolog.domain.model_apis.events import read_event
from mnemolog.domain.model_apis.parts import get_text, join_parts

_MESSAGE_TYPES = ("message", "message.output", "model_output")
_MAX_WRAPPINGS = 4


def find_message(reply: Any) -> Mapping[str, Any]:
    """Return the message in a reply. What is wrapped in no known way is taken for the message itself."""
    for _ in range(_MAX_WRAPPINGS):
        if not isinstance(reply, Mapping) or (inner := _unwrap(reply)) is None:
            break
        reply = inner
    return reply if isinstance(reply, Mapping) else {"content": reply}


def flatten_content(content: Sequence[Any]) -> list[Any]:
    """Return the parts in a reply's list, which may have chunks of a stream, or messages among other items."""
    if deltas := [delta for event in content if (delta := read_event(event)) is not None]:
        return [_join_pieces(deltas)]
    if any(_is_chunk(element) for element in content):
        return [_join_pieces([_read_chunk(element) for element in content])]
    if all(element is None or isinstance(element, str) for element in content):
        return [_join_pieces([element or "" for element in content])]
    parts: list[Any] = []
    for element in content:
        if isinstance(element, Mapping) and element.get("type") in _MESSAGE_TYPES:
            text, other_parts = join_parts(_list_parts(element), by_assistant=True)
            parts += [{"type": "text", "text": text}, *other_parts]
        else:
            parts.append(element)
    return parts


def find_other_words(message: Mapping[str, Any]) -> str:
    """Return a refusal, or the words of a spoken answer. OpenAI puts them beside an empty content."""
    match message:
        case {"refusal": str(text)} if text:
            return text
        case {"audio": {"transcript": str(text)}}:
            return text
        case _:
            return ""


def _unwrap(reply: Mapping[str, Any]) -> Any:
    """Return what is one level inside a response or a chunk, or None for a message."""
    match reply:
        case {"role": "model" | "assistant", "parts": [*parts]} if not (reply.get("content") or reply.get("text")):
            return {"content": _merge_texts(parts)}
        case {"role": str()} | {"content": str() | [*_]} if "outputs" not in reply:
            return None
        case {"choices": [*choices]} | {"candidates": [*choices]}:
            # In a stream with several choices, each chunk has any of them.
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
    """Gemini's text parts are pieces of one text."""
    return [part if (text := get_text(part)) is None else text for part in parts]


def _is_chunk(element: Any) -> bool:
    """A chunk has the form of a whole response or message. A part has a type, or a field that names its kind."""
    if not isinstance(element, Mapping) or get_text(element) is not None:
        return False
    if element.get("type") is not None:
        return element["type"] in ("AIMessageChunk", "ai")
    return _unwrap(element) is not None or "content" in element


def _read_chunk(chunk: Any) -> str:
    if not _is_chunk(chunk):
        return get_text(chunk) or ""
    message = find_message(chunk)
    return "".join(get_text(part) or "" for part in _list_parts(message)) or find_other_words(message)


def _list_parts(message: Mapping[str, Any]) -> Sequence[Any]:
    content = message.get("content", message.get("text"))
    return content if isinstance(content, list | tuple) else [content]


def _join_pieces(pieces: Sequence[str]) -> str:
    """A stream may cut a character between the two halves of its surrogate pair."""
    return "".join(pieces).encode("utf-16", "surrogatepass").decode("utf-16", "replace")
