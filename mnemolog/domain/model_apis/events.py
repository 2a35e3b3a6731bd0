"""Read the streams that name their events. Each API has its own names, so the words in a name decide."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

_NAME_FIELDS = ("type", "event_type", "event")
_PIECE = re.compile("delta|text.generation|message.content", re.IGNORECASE)
_SPEECH = re.compile("text|content|message|refusal|transcript", re.IGNORECASE)
_MACHINERY = re.compile("think|thought|reason|tool|call|input|argument", re.IGNORECASE)
_WORD_FIELDS = ("delta", "text", "textDelta", "message", "content")
_MAX_DEPTH = 5


def read_event(event: Any) -> str | None:
    """Return the words that an event adds, or None. Streams repeat their text in further events, which add none."""
    if not isinstance(event, Mapping):
        return None
    name = _get_name(event)
    payload: Any = event
    if not name:  # Bedrock names an event by the field that holds it.
        name, payload = next(((name, event[name]) for name in event if is_piece(str(name))), ("", event))
    if not is_piece(name) or _MACHINERY.search(name):
        return None
    is_speech = bool(_SPEECH.search(name))
    for _ in range(_MAX_DEPTH):
        if not isinstance(payload, Mapping):
            break
        payload = next((payload[field] for field in _WORD_FIELDS if payload.get(field) is not None), None)
        if isinstance(payload, Mapping) and (inner_name := _get_name(payload)):
            is_speech = bool(_SPEECH.search(inner_name)) and not _MACHINERY.search(inner_name)
    return payload if is_speech and isinstance(payload, str) else None


def is_piece(name: str) -> bool:
    """Tell whether an event of this name carries a piece of something, be it words, a thought or a call."""
    return bool(_PIECE.search(name))


def _get_name(event: Mapping[str, Any]) -> str:
    return next((name for field in _NAME_FIELDS if isinstance(name := event.get(field), str)), "")
