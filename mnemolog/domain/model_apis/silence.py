"""Tell why a reply has no words. Where no reason shows, its words may be in a place that we do not know."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from mnemolog.domain.model_apis.events import is_piece

_TOOL_CALL = re.compile("tool.?(?:call|use)|function_?call|_call\\b|approval", re.IGNORECASE)
_THOUGHT = re.compile("think|thought|reasoning", re.IGNORECASE)
_END_FIELD = re.compile("(?:finish|stop|block)_?reason", re.IGNORECASE)
_USUAL_END = re.compile("stop|end|eos|complete|finish|success|length|max|limit", re.IGNORECASE)
_MAX_DEPTH = 4


def calls_tool(metadata: Mapping[str, Any]) -> bool:
    """Tell whether the metadata of a converted message has a call of a tool."""
    names = [*metadata, *(name for part in _list_parts(metadata) for name in _list_kinds(part))]
    return any(_TOOL_CALL.search(str(name)) for name in names)


def only_thinks(metadata: Mapping[str, Any]) -> bool:
    """Tell whether all parts are thoughts, or are the events of a stream with pieces of a thought."""
    kinds = [" ".join(_list_kinds(part)) for part in _list_parts(metadata)]
    pieces = [kind for kind in kinds if is_piece(kind)]
    return any(map(_THOUGHT.search, pieces)) if pieces else bool(kinds) and all(map(_THOUGHT.search, kinds))


def is_blocked(metadata: Mapping[str, Any]) -> bool:
    """Tell whether a reply gives an unusual reason for its end. Providers keep adding reasons for their filters."""
    return any(
        _END_FIELD.fullmatch(str(name)) and isinstance(reason, str) and reason and not _USUAL_END.search(reason)
        for holder in (metadata, *_list_parts(metadata))
        for name, reason in _iterate_fields(holder)
    )


def _list_parts(metadata: Mapping[str, Any]) -> list[Any]:
    return parts if isinstance(parts := metadata.get("parts"), list) else []


def _list_kinds(part: Any) -> list[str]:
    """Return the names of what a part holds. An event of a stream has them further inside."""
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
    if isinstance(holder, Mapping) and depth < _MAX_DEPTH:
        for name, field in holder.items():
            yield name, field
            yield from _iterate_fields(field, depth + 1)
