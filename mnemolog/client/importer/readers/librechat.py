"""Read a LibreChat conversation, which is a list or tree of messages with arbitrary sender names.

For example:

    {"conversationId": "c1", "title": "Tea", "messagesTree": [
        {"messageId": "b", "parentMessageId": "a", "isCreatedByUser": true, "text": "Hi", "children": []}]}
"""

from __future__ import annotations

from collections.abc import Iterator

from mnemolog.client.importer.fields import (
    Fields,
    Source,
    as_dict,
    as_list,
    build_chat,
    find_name,
    parse_message,
    strip_thoughts,
    trace_branch,
)
from mnemolog.client.importer.items import ExportedMessage, Item, Skipped

_PARENT = "parentMessageId"


def accepts(record: Fields) -> bool:
    """Return whether a record is a LibreChat conversation."""
    return any("isCreatedByUser" in as_dict(message) for message in _list_roots(record))


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the most recently written branch."""
    messages = list(_flatten(_list_roots(record)))
    user = next(filter(None, (find_name(message, "user") for message in (record, *messages))), "")

    nodes = {find_name(message, "messageId"): message for message in messages}
    parents = {find_name(message, _PARENT) for message in messages}
    if "" not in nodes and not parents.isdisjoint(nodes):
        leaves = [name for name in reversed(nodes) if name not in parents]
        # Messages without a timestamp are the newest, so use "~", which sorts after any digit.
        leaf_id = max(leaves, key=lambda name: source.find_time(nodes[name]) or "~", default="")
        messages = trace_branch(nodes, leaf_id, _PARENT)

    header = {"id": record.get("conversationId"), "title": record.get("title"), "user": user}
    return build_chat(header, [_parse_visible(message, source) for message in messages], source)


def _list_roots(record: Fields) -> list[object]:
    return as_list(record.get("messagesTree") or record.get("messages"))


def _flatten(roots: list[object]) -> Iterator[Fields]:
    stack = roots[::-1]
    while stack:
        message = as_dict(stack.pop())
        yield message
        stack += reversed(as_list(message.get("children")))


def _parse_visible(message: Fields, source: Source) -> ExportedMessage | Skipped:
    if message.get("error"):
        return Skipped()
    fields = {
        "role": "user" if message.get("isCreatedByUser") else "assistant",
        "content": [part for part in as_list(message.get("content")) if as_dict(part).get("type") == "text"],
        "text": message.get("text"),
        "created": message.get("createdAt"),
    }
    return parse_message(fields, source, strip_thoughts if fields["role"] == "assistant" else str.strip)
