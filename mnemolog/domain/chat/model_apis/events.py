"""Read streams whose events have names. Each API has its own names, so events are classified by keywords.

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
"""Such as `message_start`, `response.completed` or `contentBlockStop`."""
# A delta has words if its name matches the first, as `text_delta` does, and not the second, as `reasoning_text` does.
_SPEECH = re.compile("text|content|message|refusal|transcript", re.IGNORECASE)
_MACHINERY = re.compile("think|thought|reason|tool|call|input|argument", re.IGNORECASE)
_WORD_FIELDS = ("delta", "text", "textDelta", "message", "content")
_MAX_DEPTH = 5


def read_event(event: Any) -> str | None:
    """Return the text that an event adds, or None. Events that only repeat earlier text add none."""
    if not isinstance(event, Mapping):
        return None
    payload: Any
    name, payload = open_event(event)
    if not is_piece(name) or _MACHINERY.search(name):
        return None

    # Descend to the text. The innermost name says what it is: Anthropic sends reasoning in the same events.
    is_speech = bool(_SPEECH.search(name))
    for _ in range(_MAX_DEPTH):
        if not isinstance(payload, Mapping):
            break
        payload = next((payload[field] for field in _WORD_FIELDS if payload.get(field) is not None), None)
        if isinstance(payload, Mapping) and (inner_name := _get_name(payload)):
            is_speech = bool(_SPEECH.search(inner_name)) and not _MACHINERY.search(inner_name)
    return payload if is_speech and isinstance(payload, str) else None


def open_event(event: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]]:
    """Return an event's name and its fields. The name is "" for anything without one, such as a chunk."""
    if name := _get_name(event):
        data = event.get("data")  # Mistral's client keeps the envelope of server-sent events.
        return name, data if isinstance(data, Mapping) and data.get("type") == name else event
    for key, payload in event.items():  # Bedrock names an event by the field that holds it.
        if isinstance(payload, dict) and (is_piece(str(key)) or is_boundary(str(key))):
            return str(key), payload
    return "", event


def is_boundary(name: str) -> bool:
    """Tell whether an event of this name begins or ends something. Vercel's whole messages have `step-start` parts."""
    return name != "step-start" and bool(_BOUNDARY.search(name))


def join_pieces(pieces: Sequence[str]) -> str:
    """Join the pieces of a text. A stream may cut a character between the two halves of its surrogate pair."""
    return "".join(pieces).encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def is_piece(name: str) -> bool:
    """Tell whether an event of this name carries a delta: of text, of reasoning or of a tool call."""
    return bool(_PIECE.search(name))


def _get_name(event: Mapping[str, Any]) -> str:
    for field in _NAME_FIELDS:
        if isinstance(name := event.get(field), str):
            return name
    return ""
