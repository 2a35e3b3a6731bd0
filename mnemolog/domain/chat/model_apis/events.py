"""Read streams of named events. Each API uses different names, so events are classified by keyword.

Responses  {"type": "response.output_text.delta", "delta": "Hi"}
Anthropic  {"type": "content_block_delta", "delta": {"type": "text_delta", "text": "Hi"}}
Bedrock    {"contentBlockDelta": {"delta": {"text": "Hi"}}}
Vercel     {"type": "text-delta", "text": "Hi"}
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

_NAME_FIELDS = ("type", "event_type", "event")
_PIECE = re.compile("delta|text.generation|message.content", re.IGNORECASE)  # such as `text-delta`
_BOUNDARY = re.compile(
    r"(?:^|[._-]|(?<=[a-z])(?=[A-Z]))(?i:start(?:ed)?|stop|end|finish|created|queued|progress|added|done|(?:in)?completed?)"
    r"(?:-step)?$"
)
"""Matches event names such as `message_start`, `response.completed` or `contentBlockStop`."""
# A delta contains speech if its name matches the first pattern (`text_delta`) but not the second (`reasoning_text`).
_SPEECH = re.compile("text|content|message|refusal|transcript", re.IGNORECASE)
_MACHINERY = re.compile("think|thought|reason|tool|call|input|argument", re.IGNORECASE)
_WORD_FIELDS = ("delta", "text", "textDelta", "message", "content")
_MAX_DEPTH = 5


def read_event(event: Any) -> str | None:
    """Return the text that an event adds, or None if it adds none or only repeats earlier text."""
    if not isinstance(event, Mapping):
        return None
    payload: Any
    name, payload = open_event(event)
    if not is_piece(name) or _MACHINERY.search(name):
        return None

    # Use the innermost type to tell text from reasoning, because Anthropic sends both in the same kind of event.
    is_speech = bool(_SPEECH.search(name))
    for _ in range(_MAX_DEPTH):
        if not isinstance(payload, Mapping):
            break
        payload = next((payload[field] for field in _WORD_FIELDS if payload.get(field) is not None), None)
        if isinstance(payload, Mapping) and (inner_name := _get_name(payload)):
            is_speech = bool(_SPEECH.search(inner_name)) and not _MACHINERY.search(inner_name)
    return payload if is_speech and isinstance(payload, str) else None


def open_event(event: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]]:
    """Return an event's name and fields. The name is "" for unnamed events, such as chunks."""
    if name := _get_name(event):
        data = event.get("data")  # Mistral's client leaves the payload wrapped in `data`.
        return name, data if isinstance(data, Mapping) and data.get("type") == name else event
    for key, payload in event.items():  # Bedrock uses the enclosing field as the event name.
        if isinstance(payload, dict) and (is_piece(str(key)) or is_boundary(str(key))):
            return str(key), payload
    return "", event


def is_boundary(name: str) -> bool:
    """Return whether an event name marks a start or end. Vercel's `step-start` also appears in whole messages."""
    return name != "step-start" and bool(_BOUNDARY.search(name))


def join_pieces(pieces: Sequence[str]) -> str:
    """Join the pieces of a text, repairing surrogate pairs that a stream split in half."""
    return "".join(pieces).encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def is_piece(name: str) -> bool:
    """Return whether an event with this name carries a text, reasoning or tool call delta."""
    return bool(_PIECE.search(name))


def _get_name(event: Mapping[str, Any]) -> str:
    for field in _NAME_FIELDS:
        if isinstance(name := event.get(field), str):
            return name
    return ""
