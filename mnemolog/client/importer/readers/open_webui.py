"""Read Open WebUI's export. Each chat is a tree of edits, and admin exports include all accounts.

For example:

    {"id": "c1", "user_id": "u1", "chat": {"title": "Tea", "history": {
        "currentId": "a", "messages": {"a": {"parentId": null, "role": "user", "content": "Hi"}}}}}
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from mnemolog.client.importer.fields import (
    Fields,
    Source,
    as_dict,
    as_list,
    assign_account,
    build_chat,
    find_name,
    parse_message,
    strip_thoughts,
    trace_branch,
)
from mnemolog.client.importer.items import ExportedMessage, Item, Skipped

_FOLDED = re.compile(r'<details type="(?:reasoning|tool_calls|code_interpreter)".*?(?:</details>|\Z)', re.DOTALL)
"""Matches a collapsed block such as `<details type="reasoning">…</details>`, even if it is truncated."""


def accepts(record: Fields) -> bool:
    """Return whether a record is an Open WebUI chat, with or without its envelope."""
    return bool(_find_nodes(_unwrap_chat(record))) or isinstance(as_dict(record.get("chat")).get("messages"), list)


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the last active branch."""
    chat = _unwrap_chat(record)
    nodes = _find_nodes(chat)
    leaf_id = find_name(as_dict(chat.get("history")), "currentId")
    if leaf_id in nodes or not chat.get("messages"):
        messages = trace_branch(nodes, leaf_id if leaf_id in nodes else next(reversed(nodes), ""), "parentId")
    else:
        messages = list(map(as_dict, as_list(chat["messages"])))

    header = {
        "id": record.get("id"),
        "title": record.get("title") or chat.get("title"),
        "created": record.get("created_at") or chat.get("timestamp"),
    }
    items = build_chat(header, [_parse_visible(message, source) for message in messages], source)
    return assign_account(items, find_name(record, "user_id"), source)


def _unwrap_chat(record: Fields) -> Fields:
    return as_dict(record.get("chat")) or record


def _find_nodes(chat: Fields) -> dict[str, Fields]:
    return {name: as_dict(node) for name, node in as_dict(as_dict(chat.get("history")).get("messages")).items()}


def _parse_visible(message: Fields, source: Source) -> ExportedMessage | Skipped:
    answers = [item.get("content") for item in map(as_dict, as_list(message.get("output"))) if item.get("role")]
    fields = {**message, "content": message.get("content") or answers}
    clean = strip_thoughts if message.get("role") == "assistant" else str.strip
    return parse_message(fields, source, lambda text: clean(_FOLDED.sub("", text)))
