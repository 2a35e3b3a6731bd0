"""What the native routes share: reading the owner, pages and conditions from a request."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, cast

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.queries import MemoryRow, MessageRow, PageEnd
from mnemolog.domain.values.conditions import Condition, parse
from mnemolog.domain.values.ids import parse_id
from mnemolog.domain.values.schema import NAME_LIMIT
from mnemolog.domain.values.times import to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.service.errors import invalid

AGENT = "assistant"
"""The default agent."""
LIMIT, MOST = 50, 1_000
_CURSOR = re.compile(r"([0-9]{1,18})\.([0-9a-f-]{36})")


async def told(call: Call, names: Sequence[str]) -> dict[str, Any]:
    """Return the JSON object in the body, with defaults for agent and user. Raises Problem for an unknown field."""
    return with_owner(call, await parsing.parse_body(call), names, "body")


def with_owner(call: Call, found: dict[str, Any], names: Sequence[str], *at: str | int) -> dict[str, Any]:
    """Return the fields of an object, with defaults for agent and user if they are among `names`.

    Raises Problem for an unknown field: otherwise a misspelt one would be ignored silently.
    """
    for name in found:
        if name not in names:
            message = f"there is no such field; there are {', '.join(names)}"
            raise invalid(message, *at, name[:100], kind="extra_forbidden")
    if "agent" in names:
        found.setdefault("agent", AGENT)
    if "user" in names:
        found["user"] = user_of(call, found.get("user"), *at)
    return found


def body_of(*shapes: parsing.Shape[Any], optional: Sequence[str] = ()) -> parsing.Schema:
    """Return the JSON schema of a body for `told`; the agent, and with some credentials the user, are optional."""
    schema = parsing.schema_of(*shapes)
    schema["required"] = [name for name in schema["required"] if name not in {"agent", "user", *optional}]
    schema["properties"]["agent"] = {**schema["properties"]["agent"], "default": AGENT}
    return schema


def user_of(call: Call, given: object, *at: str | int) -> str:
    """Return the user in question. Raises Problem if none is named, or if the caller may not see that user."""
    if given is not None and not (isinstance(given, str) and given.strip() and len(given) <= NAME_LIMIT):
        message = f"must be a text of 1 to {NAME_LIMIT} characters that is not blank"
        raise invalid(message, *at, "user")
    found = call.principal.resolve_user(given)
    if found is None:
        message = "say whose it is; only a credential that belongs to one user may leave it out"
        raise invalid(message, *at, "user", kind="missing")
    return found


def condition(where: object, place: str) -> Condition | None:
    """Return the condition on the metadata, or None. Raises Problem if it is invalid."""
    if where is None:
        return None
    try:
        return parse(cast("Mapping[str, Any]", where))  # `parse` checks the type
    except ValueError as error:
        raise invalid(str(error), place, "where") from None


def page_of(asked: dict[str, list[str]]) -> tuple[int, PageEnd | None]:
    """Return how many entries to return, and the entry after which to start. Raises Problem."""
    limit = parsing.parse_int(asked, "limit", least=1, most=MOST) or LIMIT
    text = parsing.last(asked, "after")
    if text is None:
        return limit, None
    found = _CURSOR.fullmatch(text)
    if found is None or parse_id(found[2]) != found[2]:
        message = "must be what `next` said in the page before"
        raise invalid(message, "query", "after")
    return limit, PageEnd(int(found[1]), found[2])


def paged(rows: Sequence[MemoryRow] | Sequence[MessageRow], limit: int, items: Sequence[Mapping[str, Any]]) -> Any:
    """Return a page of items, and the cursor of the next page or null. `rows` has one more row if there is one."""
    last = rows[limit - 1] if len(rows) > limit else None
    return {"items": items[:limit], "next": None if last is None else f"{last['created']}.{last['id']}"}


def metadata_of(text: str | None) -> dict[str, Any]:
    """Return a caller's metadata; empty if there is none."""
    return (canonical_json.reread(text) if text is not None else None) or {}


def time_of(row: Mapping[str, Any], elsewhere: str) -> str:
    """Return the creation time of a row, or its time in another system (field `elsewhere`) if it was imported."""
    at = row.get(elsewhere)
    return to_text(row["created"] if at is None else at)
