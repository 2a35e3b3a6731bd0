"""Turn a message of a model API into one of ours: its words become `text`, and all else becomes metadata."""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import date
from typing import Any

from mnemolog.domain.model_apis.extras import select_extras
from mnemolog.domain.model_apis.parts import join_parts
from mnemolog.domain.model_apis.replies import find_message, flatten_content
from mnemolog.domain.speech import NO_WORDS

_OWN_FIELDS = ("role", "text", "content", "metadata", "created", "name", "title", "given")
_API_FIELDS = (
    *("tool_calls", "tool_call_id", "function_call", "refusal", "annotations", "audio"),
    *("reasoning", "reasoning_content", "reasoning_details", "thinking", "images", "tool_name"),
)
"""These may also stand beside `text`, where any other field is taken for a misspelt one of ours."""
_REPLY_FIELD_TYPES: Mapping[str, Any] = {"metadata": Mapping, "created": str | date, "name": str, "title": str}
"""In a reply, a field with one of our names but another type is the provider's."""
_ROLES = {"developer": "system", "model": "assistant"}
_MAY_BE_SILENT = ("assistant", "tool")
_TOOL_CALL = re.compile("tool_?(?:call|use)|function_?call|_call\\b|approval", re.IGNORECASE)
_THOUGHT = re.compile("think|thought|reasoning", re.IGNORECASE)


def convert_message(message: Any) -> Any:
    """Return a message with a plain `text`, for the request model to check. Raises ValueError."""
    if not isinstance(message, Mapping):
        return message
    if "text" in message and "content" in message:
        detail = "give `text` or `content`, not both"
        raise ValueError(detail)
    has_api_form = message.get("type") == "message" or (
        "text" not in message and any(name in message for name in ("content", *_API_FIELDS))
    )
    extra_names = message.keys() - _OWN_FIELDS if has_api_form else _API_FIELDS
    extras = {name: value for name, value in message.items() if name in extra_names}
    fields = {name: value for name, value in message.items() if name not in extras and name != "content"}
    if isinstance(role := fields.get("role"), str):
        role = fields["role"] = _ROLES.get(role, role)
    text = message.get("content", message.get("text"))
    if isinstance(text, list | tuple):
        text, other_parts = _read_parts(text, by_assistant=role == "assistant")
        extras |= {"parts": other_parts} if other_parts else {}
    if isinstance(audio := extras.get("audio"), Mapping):
        extras["audio"] = {name: value for name, value in audio.items() if name != "data"}
    extras = select_extras(extras)
    if text in (None, "") and (extras or role in _MAY_BE_SILENT):
        text = _find_other_words(extras) or NO_WORDS
    if text is not None:
        fields["text"] = text
    if extras and isinstance(metadata := fields.get("metadata") or {}, Mapping):
        fields["metadata"] = {**extras, **metadata}
    return fields


def convert_reply(reply: Any) -> dict[str, Any]:
    """Return the assistant's message in any reply of a model.

    Raises ValueError if it has no words, but something unknown that may hold them.
    """
    message = find_message(reply)
    if message.get("role") not in (None, "assistant", "model"):
        detail = "must be a message of the assistant"
        raise ValueError(detail)
    content = message.get("content")
    if content is None and not message.get("thought"):
        content = message.get("text")
    fields = {
        name: value
        for name, value in message.items()
        if name not in _OWN_FIELDS or (value and isinstance(value, _REPLY_FIELD_TYPES.get(name, ())))
    }
    if isinstance(content, str | list | tuple | None):
        converted: dict[str, Any] = convert_message({**fields, "role": "assistant", "content": content})
        if converted["text"] != NO_WORDS or _is_known_silence(message, converted.get("metadata", {})):
            return converted
    detail = "no words were found in it; pass the model's message, its parts, the chunks of its stream, or its text"
    raise ValueError(detail)


def calls_tool(metadata: Mapping[str, Any]) -> bool:
    """Tell whether the metadata of a converted message has a call of a tool."""
    return _has_kind(metadata, _TOOL_CALL)


def _read_parts(content: Any, *, by_assistant: bool) -> tuple[str, list[Any]]:
    text, other_parts = join_parts(flatten_content(content) if by_assistant else content, by_assistant=by_assistant)
    if not text and not all(isinstance(part, str | Mapping | None) for part in content):
        detail = "a part of a message must be a text or an object"
        raise ValueError(detail)
    return text, other_parts


def _find_other_words(extras: Mapping[str, Any]) -> str:
    """OpenAI puts a refusal, and the words of a spoken answer, beside an empty content."""
    match extras:
        case {"refusal": str(text)} | {"audio": {"transcript": str(text)}}:
            return text
        case _:
            return ""


def _is_known_silence(message: Mapping[str, Any], metadata: Mapping[str, Any]) -> bool:
    """Tell whether a reply without words only calls a tool, only thinks, or is plainly empty."""
    if calls_tool(metadata):
        return True
    if parts := metadata.get("parts"):
        return isinstance(parts, list) and all(_has_kind({"parts": [part]}, _THOUGHT) for part in parts)
    return "content" in message or "text" in message or message.keys() - {"role"} <= {*_API_FIELDS, *_OWN_FIELDS}


def _has_kind(metadata: Mapping[str, Any], kind: re.Pattern[str]) -> bool:
    """Tell whether a field, or one of the parts, is named after a kind."""
    names = [*metadata]
    for part in parts if isinstance(parts := metadata.get("parts"), list) else ():
        if isinstance(part, Mapping):
            names += [part["type"]] if part.get("type") else [name for name, field in part.items() if field]
    return any(kind.search(str(name)) for name in names)
