"""Set breakpoints where a prompt's stable part ends, for caches that are written only there.

1. No later request repeats a question together with its context. So the breakpoint that a provider sets at a request's
   end serves only the steps of that turn.
2. The breakpoints go on the two questions before the newest: the cache is read at the older, and written at the newer.
   OpenAI takes no breakpoint on an answer.

A breakpoint is a field of a part: `{"type": "text", "text": "…", "cache_control": {"type": "ephemeral"}}`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any, Literal

from mnemolog.domain.chat.model_apis.roles import find_roles

Outcome = Literal["marked", "unnamed", "no-room"]
"""Whether a request's history has a breakpoint. If not, the request names no cache, or has no room left."""

_OPENAIS_OPTIONS = "prompt_cache_options"
"""The field by which a request names OpenAI's cache. Older models reject it, and any breakpoint."""
_CLAUDES_FIELD, _OPENAIS_FIELD = "cache_control", "prompt_cache_breakpoint"
_MOST_BREAKPOINTS, _CACHED_QUESTIONS = 4, 2  # Claude's limit for a request, and rule 2
_AT_THE_TOOLS = -1  # A *place* is a message's index. Tools come before all messages.


def add_history_breakpoints(messages: Sequence[Any], fields: Mapping[str, Any]) -> list[Any]:
    """Return the messages with a breakpoint's `fields` on the last text of each of the two previous questions."""
    changed = list(messages)
    for place in _find_previous_questions(messages):
        changed[place] = _add_breakpoint(messages[place], fields)
    return changed


def add_request_breakpoints(body: Mapping[str, Any], text_type: str = "text") -> tuple[list[Any], Outcome | None]:
    """Return a request's messages with breakpoints, and the outcome, which is None for a first question.

    The breakpoints are of the kind that the request itself names, since a provider may reject any other field. A
    plain text becomes a part of `text_type`, which is `input_text` in OpenAI's Responses.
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
        # Claude rejects a breakpoint that expires sooner than a later one, so each copies the next.
        later_values = (value for other, value in breakpoints if other > place)
        fields = {"type": text_type, name: next(later_values, breakpoints[-1][1])}
        messages[place] = _add_breakpoint(messages[place], fields)
    return messages, "marked" if new_places or not taken_places.isdisjoint(places) else "no-room"


def add_openai_breakpoints(messages: Sequence[Any], settings: Iterable[object], text_type: str) -> list[Any]:
    """Return the messages with breakpoints if one of a framework's groups of `settings` names OpenAI's cache."""
    for group in settings:
        if isinstance(group, Mapping) and group.get(_OPENAIS_OPTIONS) is not None:
            changed, _ = add_request_breakpoints(
                {"messages": messages, _OPENAIS_OPTIONS: group[_OPENAIS_OPTIONS]}, text_type
            )
            return changed
    return list(messages)


def _find_previous_questions(messages: Sequence[Any]) -> list[int]:
    """Return, for the two questions before the newest, the index of their last message with a text, latest first.

    Consecutive messages of the user count as one question.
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
    """Return the place and the value of each breakpoint of one kind that a request has, or asks for at its end."""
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
    """Return the breakpoint that OpenAI sets by itself. None if that is off, or the model may lack it."""
    options = body.get(_OPENAIS_OPTIONS)
    is_implicit = options.get("mode") != "explicit" if isinstance(options, Mapping) else has_breakpoints
    return {"mode": "explicit"} if is_implicit else None


def _add_breakpoint(message: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return a message with a breakpoint on its last text. A part of the caller's keeps its own fields."""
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
    """Tell whether a part can take a breakpoint. Claude rejects one on a blank text."""
    return isinstance(part, Mapping) and isinstance(text := part.get("text"), str) and bool(text.strip())


def _get_list(holder: Any, name: str) -> list[Any]:
    value = holder.get(name) if isinstance(holder, Mapping) else None
    return value if isinstance(value, list) else []
