"""Determine whether a reply really has no text, or may have it in an unknown field.

A reply without text is only stored if there is an explanation, so that no answer is silently lost.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from mnemolog.domain.chat.model_apis.events import is_boundary, open_event, read_event
from mnemolog.domain.chat.model_apis.replies import is_chunk

_TOOL_USE = re.compile("tool.?(?:call|use|in|exec)|^tool-|-tool$|function_?call|_call\\b|approval", re.IGNORECASE)
"""Matches names such as `tool_calls`, `server_tool_use` or `web_search_call`."""
_REASONING = re.compile("think|thought|reasoning", re.IGNORECASE)
_END_FIELD = re.compile("(?:finish|stop|block)_?reason", re.IGNORECASE)  # such as `finish_reason` or `blockReason`
# Matches normal finish reasons, such as `end_turn` or `MAX_TOKENS`.
_USUAL_END = re.compile("stop|end|eos|complete|finish|success|length|max|limit", re.IGNORECASE)
# The names of fields and events that contain no text, such as `usageMetadata`, `safetyRatings` or `ping`.
_BOOKKEEPING = re.compile("finish|stop|safety|usage|metadata|ping|keep.?alive", re.IGNORECASE)
_MAX_DEPTH = 4


def explains_silence(metadata: Mapping[str, Any]) -> bool:
    """Return whether a message's metadata explains why it has no text.

    The model may have called a tool, produced only reasoning, been blocked, or simply stopped.
    """
    parts = _list_parts(metadata)
    kinds_by_part = [_list_kinds(part) for part in parts]
    if _names_tool([*metadata, *(kind for names in kinds_by_part for kind in names)]) or _is_blocked(
        [metadata, *parts]
    ):
        return True
    if not parts:
        return _only_ends(metadata)
    return all(_names_reasoning(names) for names in kinds_by_part)


def explains_silent_stream(events: Sequence[Any]) -> bool:
    """Return whether there is a good reason why a stream has no text.

    The model may have called a tool, produced only reasoning, or been blocked. A stream also passes if its format is
    known or all its events are empty.
    """
    kinds = [kind for event in events for kind in _list_kinds(event)]
    if _names_tool(kinds) or _names_reasoning(kinds) or _is_blocked(events):
        return True
    is_known_format = any(is_chunk(event) or read_event(event) is not None for event in events)
    return is_known_format or all(map(_is_empty, events))


def _names_tool(names: Sequence[Any]) -> bool:
    return any(_TOOL_USE.search(str(name)) for name in names)


def _names_reasoning(names: Sequence[str]) -> bool:
    return any(_REASONING.search(name) for name in names)


def _is_blocked(holders: Sequence[Any]) -> bool:
    """Return whether a reply has an unusual finish reason. Providers keep adding reasons for their filters."""
    for holder in holders:
        for name, value in _iterate_fields(holder):
            is_reason = _END_FIELD.fullmatch(str(name)) and isinstance(value, str)
            if is_reason and value and not _USUAL_END.search(value):  # such as {"finishReason": "SAFETY"}
                return True
    return False


def _only_ends(fields: Mapping[str, Any]) -> bool:
    """Return whether a reply has a finish reason, and no field that could hold text."""
    has_reason = any(_END_FIELD.fullmatch(str(name)) for name in fields)
    return has_reason and not any(_may_hold_text(str(name), value) for name, value in fields.items())


def _may_hold_text(name: str, value: Any) -> bool:
    return not _BOOKKEEPING.search(name) and bool(value) and not isinstance(value, int | float)


def _is_empty(event: Any) -> bool:
    """Return whether an event in an unknown format cannot contain text, such as `{"type": "ping"}`."""
    if not isinstance(event, Mapping):
        return not event
    name, payload = open_event(event)
    # Classify an unnamed event by its field names.
    if is_boundary(name) or _BOOKKEEPING.search(name or " ".join(map(str, event))):
        return not payload.get("text")
    return isinstance(delta := payload.get("delta"), Mapping) and _only_ends(delta)


def _list_parts(metadata: Mapping[str, Any]) -> list[Any]:
    return parts if isinstance(parts := metadata.get("parts"), list) else []


def _list_kinds(part: Any) -> list[str]:
    """Collect the type and field names that indicate what a part contains, including nested ones.

    `{"type": "block_start", "block": {"type": "thinking"}}` gives "block_start", "block" and "thinking".
    """
    if not isinstance(part, Mapping):
        return []
    kinds = [] if part.get("type") else [str(name) for name, field in part.items() if field]
    for name, field in _iterate_fields(part):
        if name in {"type", "event_type"} and isinstance(field, str):
            kinds.append(field)
        elif field and isinstance(field, Mapping):
            kinds.append(str(name))
    return kinds


def _iterate_fields(holder: Any, depth: int = 0) -> Iterator[tuple[Any, Any]]:
    """Yield the name and value of each field, including nested objects but not the contents of lists."""
    if isinstance(holder, Mapping) and depth < _MAX_DEPTH:
        for name, field in holder.items():
            yield name, field
            yield from _iterate_fields(field, depth + 1)
