"""Accept messages in the form that model APIs use: `content` for `text`, lists of parts, and replies without words."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mnemolog.domain.speech import MEDIA_PLACEHOLDERS, NO_WORDS

_API_FIELDS = (
    *("tool_calls", "tool_call_id", "function_call", "refusal", "annotations", "audio"),
    *("reasoning", "reasoning_content", "reasoning_details", "thinking", "images", "tool_name"),
)
"""What OpenAI's protocol and its relatives put beside a message's content. It is kept as metadata."""
_OWN_FIELDS = ("role", "text", "content", "metadata", "created", "name", "title", "given")
_TEXT_PARTS = ("text", "input_text", "output_text")
_MAY_BE_SILENT = ("assistant", "tool")


def convert_message(message: Any) -> Any:
    """Return a message with a plain `text`, for the request model to check. Raises ValueError."""
    if not isinstance(message, Mapping):
        return message
    if "text" in message and "content" in message:
        detail = "give `text` or `content`, not both"
        raise ValueError(detail)
    # Anthropic's API and OpenAI's Responses API mark their messages, and keep adding fields such as `id` and `usage`.
    is_marked = message.get("type") == "message"
    api_fields = [name for name in message if name not in _OWN_FIELDS] if is_marked else _API_FIELDS
    fields = {name: value for name, value in message.items() if name not in (*api_fields, "content")}
    extras = {name: message[name] for name in api_fields if message.get(name)}
    text = message.get("content", message.get("text"))
    if isinstance(text, list):
        text, other_parts = _join_parts(text)
        extras |= {"parts": other_parts} if other_parts else {}
    if text in (None, "") and (extras or fields.get("role") in _MAY_BE_SILENT):
        text = NO_WORDS
    if text is not None:
        fields["text"] = text
    if fields.get("role") == "developer":
        fields["role"] = "system"
    if extras and isinstance(metadata := fields.get("metadata") or {}, Mapping):
        fields["metadata"] = {**extras, **metadata}
    return fields


def _join_parts(parts: list[Any]) -> tuple[str, list[Any]]:
    """Return the text of parts, with a placeholder for each kind of media, and the parts that are neither."""
    texts: list[str] = []
    other_parts = []
    for part in parts:
        match part:
            case str():
                texts.append(part)
            case {"text": str(text)} if part.get("type", "text") in _TEXT_PARTS:
                texts.append(text)
            case {"type": str(kind)} if kind in MEDIA_PLACEHOLDERS:
                texts += [] if MEDIA_PLACEHOLDERS[kind] in texts[-1:] else [MEDIA_PLACEHOLDERS[kind]]
            case {"type": str()}:
                other_parts.append(part)
            case _:
                detail = "a part of a message must be a text, or an object with a `type`"
                raise ValueError(detail)
    return "\n".join(filter(None, texts)), other_parts
