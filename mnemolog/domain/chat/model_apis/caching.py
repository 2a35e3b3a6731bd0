"""Add breakpoints at the end of a prompt's stable prefix, for providers that only cache at breakpoints.

1. A question is never resent with its context, so the breakpoint that a provider adds at the end of a request only
   helps that turn's steps.
2. We mark the two questions before the latest one. The cache is read at the older and written at the newer. OpenAI does
   not allow breakpoints on answers.

A breakpoint is a field of a part: `{"type": "text", "text": "…", "cache_control": {"type": "ephemeral"}}`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any, Literal

from mnemolog.domain.chat.model_apis.roles import find_roles

Outcome = Literal["marked", "unnamed", "no-room"]
"""The result of adding breakpoints. "unnamed" means that the request does not use caching."""

_OPENAIS_OPTIONS = "prompt_cache_options"
"""The field that enables OpenAI's cache. Older models reject both this field and breakpoints."""
_CLAUDES_FIELD, _OPENAIS_FIELD = "cache_control", "prompt_cache_breakpoint"
# Claude allows four breakpoints per request, and we mark two questions (rule 2).
_MOST_BREAKPOINTS, _CACHED_QUESTIONS = 4, 2
_AT_THE_TOOLS = -1  # The position of the tool definitions, which precede all messages.


def add_history_breakpoints(messages: Sequence[Any], fields: Mapping[str, Any]) -> list[Any]:
    """Add a cache breakpoint to each of the two previous questions, by setting `fields` on its last text part."""
    changed = list(messages)
    for place in _find_previous_questions(messages):
        changed[place] = _add_breakpoint(messages[place], fields)
    return changed


def add_request_breakpoints(body: Mapping[str, Any], text_type: str = "text") -> tuple[list[Any], Outcome | None]:
    """Add cache breakpoints to a request's messages. Also returns the outcome, which is None for a first question.

    The breakpoints are of the kind that the request already uses, because providers may reject any other field. Plain
    text becomes a part of `text_type`, which is `input_text` in OpenAI's Responses API.
    """
    messages = list(body["messages"])
    places = _find_previous_questions(messages)
    if not places:
        return messages, None

    for name in (_CLAUDES_FIELD, _OPENAIS_FIELD):
        if breakpoints := _list_breakpoints(body, name):
            break
    else:
        return messages, "unnamed"

    taken_places = {place for place, _ in breakpoints}
    room = max(_MOST_BREAKPOINTS - len(breakpoints), 0)
    new_places = [place for place in places if place not in taken_places][:room]
    for place in new_places:
        # Claude rejects a breakpoint that expires sooner than a later one, so copy the next one's settings.
        later_values = (value for other, value in breakpoints if other > place)
        fields = {"type": text_type, name: next(later_values, breakpoints[-1][1])}
        messages[place] = _add_breakpoint(messages[place], fields)
    return messages, "marked" if new_places or not taken_places.isdisjoint(places) else "no-room"


def add_openai_breakpoints(messages: Sequence[Any], settings: Iterable[object], text_type: str) -> list[Any]:
    """Add cache breakpoints to the messages if the framework's settings enable OpenAI's cache."""
    for group in settings:
        if isinstance(group, Mapping) and group.get(_OPENAIS_OPTIONS) is not None:
            changed, _ = add_request_breakpoints(
                {"messages": messages, _OPENAIS_OPTIONS: group[_OPENAIS_OPTIONS]}, text_type
            )
            return changed
    return list(messages)


def _find_previous_questions(messages: Sequence[Any]) -> list[int]:
    """Return the index of the last text message in each of the two previous questions, latest first.

    Consecutive user messages count as one question.
    """
    roles = find_roles(messages)
    questions = [list(places) for role, places in groupby(roles, roles.get) if role == "user"]

    ends: list[int] = []
    for places in reversed(questions[:-1]):
        ends += [place for place in places if any(map(_has_text, _list_parts(messages[place])))][-1:]
        if len(ends) == _CACHED_QUESTIONS:
            break
    return ends


def _list_breakpoints(body: Mapping[str, Any], name: str) -> list[tuple[int, Any]]:
    """Return the position and value of each breakpoint of one kind, including an implicit one at the end."""
    holders = [(_AT_THE_TOOLS, tool) for tool in _get_list(body, "tools")]
    holders += [(_AT_THE_TOOLS, tool.get("function")) for _, tool in holders if isinstance(tool, Mapping)]
    for place, message in enumerate(body["messages"]):
        holders += [
            (place, holder) for holder in (*_get_list(message, "content"), *_get_list(message, "tool_calls"), message)
        ]
    breakpoints = [
        (place, holder[name]) for place, holder in holders if isinstance(holder, Mapping) and holder.get(name)
    ]

    end_value = body.get(name) if name == _CLAUDES_FIELD else _find_openais_end(body, has_breakpoints=bool(breakpoints))
    if end_value:
        breakpoints.append((len(body["messages"]), end_value))
    return breakpoints


def _find_openais_end(body: Mapping[str, Any], *, has_breakpoints: bool) -> dict[str, str] | None:
    """Return OpenAI's implicit breakpoint, or None if it is disabled or the model may not support it."""
    options = body.get(_OPENAIS_OPTIONS)
    is_implicit = options.get("mode") != "explicit" if isinstance(options, Mapping) else has_breakpoints
    return {"mode": "explicit"} if is_implicit else None


def _add_breakpoint(message: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[str, Any]:
    """Add a breakpoint to a message's last text part, preserving any fields that the caller set."""
    if isinstance(message["content"], str):
        return {**message, "content": [{"type": "text", "text": message["content"], **fields}]}

    parts = list(message["content"])
    place = max(place for place, part in enumerate(parts) if _has_text(part))
    parts[place] = {**fields, **parts[place]}
    return {**message, "content": parts}


def _list_parts(message: Mapping[str, Any]) -> list[Any]:
    content = message.get("content")
    return [{"text": content}] if isinstance(content, str) else _get_list(message, "content")


def _has_text(part: Any) -> bool:
    """Return whether a part can have a breakpoint. Claude rejects them on blank text."""
    return isinstance(part, Mapping) and isinstance(text := part.get("text"), str) and bool(text.strip())


def _get_list(holder: Any, name: str) -> list[Any]:
    value = holder.get(name) if isinstance(holder, Mapping) else None
    return value if isinstance(value, list) else []
