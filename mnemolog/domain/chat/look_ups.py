"""The tool that lets a model search its user's memory beyond the initial context. It is also served over MCP.

1. A look-up returns another context, so it is marked as data and respects withdrawals, corrections and the turn's
   filters.
2. Its results are added to the `given` and `texts` of the turn's later replies, so that undos and erasures cascade to
   them.
3. Only a placeholder is stored as its result, so the conversation has no copy that an erasure could miss.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Literal, NamedTuple, get_args

ModelApi = Literal["chat_completions", "responses", "anthropic"]

NAME = "context"
DESCRIPTION = (
    "Recall memories of the person and your earlier conversations with them. Call it for whatever you lack: "
    "once for each subject or period of a question, and with `whole` to read an earlier answer in full."
)
QUERY = (
    "What you look for, in the words that it would have. "
    "To read a text that was cut with …, quote some of it and set `whole`"
)
SINCE = "Only what was said on or after this day, such as 2026-03-01"
UNTIL = "Only what was said on or before this day, such as 2026-03-31"
BUDGET = "The most tokens, up to 8000. The default is 1000, or 2500 with `whole`"
WHOLE = "Get the best message and its answer in full, with line breaks, in place of many passages"
MOST_BUDGET = 8_000
_BUDGET, _WHOLE_BUDGET = 1_000, 2_500
_LEAST_ITEMS = 8
_WORD_STEM = re.compile(r"\b\w{4}")  # the first four characters of a word: "summ" of "summary"

NOT_STORED = "[recalled text, which is not stored here; look again if you need it]"
NOTHING_FOUND = "Nothing was found beyond what you already have."
NOTHING_ADDED = "[nothing that was new at the time; look again if you need it]"
"""Replaces `NOTHING_FOUND` and `GIVEN_FULL` in later prompts, where they would no longer make sense."""
GIVEN_FULL = "No further look-up is possible in this turn. Answer with what you have."
PERIOD_SHOWN = "\nNo further text has the words of your query, so these lines are from the whole period."
MOST_TEXT_CHARACTERS = 500_000
"""The limit on recalled text that is sent along with a reply.

If a text over the limit is later erased, the reply is assumed to have quoted it.
"""


class ToolDefinition(NamedTuple):
    """A tool definition for a model. `schema` is the JSON Schema of its arguments."""

    name: str
    description: str
    schema: Mapping[str, Any]


def describe_tools(api: ModelApi) -> list[dict[str, Any]]:
    """Return a list with this tool's definition in an API's format. Raises ValueError for an unknown API."""
    properties = {
        "query": {"type": "string", "description": QUERY},
        "since": {"type": "string", "description": SINCE},
        "until": {"type": "string", "description": UNTIL},
        "budget": {"type": "integer", "description": BUDGET},
        "whole": {"type": "boolean", "description": WHOLE},
    }
    schema = {"type": "object", "properties": properties, "required": ["query"]}
    return [format_tool(api, ToolDefinition(NAME, DESCRIPTION, schema))]


def format_tool(api: ModelApi, definition: ToolDefinition) -> dict[str, Any]:
    """Convert a tool definition to a model API's format. Raises ValueError for an unknown API."""
    name, description, schema = definition
    tool = {"name": name, "description": description} if description else {"name": name}
    forms: dict[str, dict[str, Any]] = {
        "chat_completions": {"type": "function", "function": {**tool, "parameters": schema}},
        # Turn off the Responses API's default strict mode, which makes every argument required.
        "responses": {"type": "function", **tool, "parameters": schema, "strict": False},
        "anthropic": {**tool, "input_schema": schema},
    }
    if api not in forms:
        message = f"api must be one of {', '.join(get_args(ModelApi))}, not {api!r}"
        raise ValueError(message)
    return forms[api]


def choose_budget(budget: int, *, whole: bool) -> int:
    """Cap a model's requested budget, or return the default if it is 0."""
    default = _WHOLE_BUDGET if whole else _BUDGET
    return min(budget, MOST_BUDGET) or default


def count_items(budget: int, room: int) -> int:
    """Return the item limit for a look-up: a third of the remaining capacity, or more if the budget is large."""
    return min(max(room // 3, room * budget // MOST_BUDGET, _LEAST_ITEMS), room)


def has_match(query: str, texts: Iterable[str]) -> bool:
    """Return whether any text contains most of the query's longer words.

    If not, a look-up with dates falls back to the whole period. This handles generic queries such as "summary of the
    day".
    """
    stems = set(_WORD_STEM.findall(query.casefold()) or query.casefold().split())
    return any(2 * sum(stem in text for stem in stems) > len(stems) for text in map(str.casefold, texts))


def add_texts(texts: Mapping[str, str | None], found: Iterable[tuple[str, str]]) -> dict[str, str | None]:
    """Merge newly found texts into a turn's texts. Passages with the same id are concatenated.

    `found` contains (id, text) pairs. None marks a text that was omitted because of `MOST_TEXT_CHARACTERS`.
    """
    added = dict(texts)
    room = MOST_TEXT_CHARACTERS - sum(len(text or "") for text in texts.values())
    for identifier, text in found:
        earlier = added.get(identifier, "")
        if earlier is None or text in earlier:
            continue
        room -= len(text)
        added[identifier] = f"{earlier}\n{text}".lstrip("\n") if room >= 0 else None
    return added
