"""Read Claude's export: `conversations.json`, which includes all branches of each chat, and `memories.json`.

Team exports always include all members, who are listed in `users.json`.

For example:

    {"uuid": "c1", "name": "Tea", "account": {"uuid": "u1"},
     "chat_messages": [{"uuid": "b", "parent_message_uuid": "a", "sender": "human", "text": "Hi"}]}
    {"account_uuid": "u1", "conversations_memory": "Likes tea."}
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import chain

from mnemolog.client.importer.fields import (
    Fields,
    Source,
    as_dict,
    as_list,
    assign_account,
    build_chat,
    extract_text,
    find_name,
    parse_message,
    trace_branch,
)
from mnemolog.client.importer.items import ExportedMessage, Item, Skipped
from mnemolog.client.importer.readers.markdown import read_markdown

_PLACEHOLDER = re.compile(r"(?:```\n)?This block is not supported on your current device yet\.(?:\n```)?\n*")
"""Matches the export's placeholder for an unsupported block, with or without a code fence."""
_PARENT = "parent_message_uuid"


def accepts(record: Fields) -> bool:
    """Return whether a record is a Claude chat or a set of Claude memories."""
    return not record.keys().isdisjoint(("chat_messages", "conversations_memory", "project_memories"))


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the current branch of a chat, or each paragraph of the memories."""
    account_id = find_name(as_dict(record.get("account")), "uuid") or find_name(record, "account_uuid")
    return assign_account(chain(_read_chat(record, source), _read_memories(record, account_id)), account_id, source)


def read_addresses(users: Iterable[object]) -> dict[str, str]:
    """Map the account ids in `users.json` to email addresses."""
    return {find_name(user, "uuid"): find_name(user, "email_address") for user in map(as_dict, users) if "uuid" in user}


def _read_chat(record: Fields, source: Source) -> Iterator[Item]:
    """Yield a chat. If its messages form a tree, follow the current branch, falling back to the newest one."""
    messages: list[Fields] = [as_dict(message) for message in as_list(record.get("chat_messages"))]
    nodes = {find_name(message, "uuid"): message for message in messages}
    parents = [find_name(message, _PARENT) for message in messages]

    is_tree = all(parents[1:]) and not nodes.keys().isdisjoint(parents)
    if is_tree:
        leaf_id = find_name(record, "current_leaf_message_uuid")
        if leaf_id not in nodes:
            leaves = nodes.keys() - parents
            leaf_id = max(reversed(nodes), key=lambda name: (name in leaves, source.find_time(nodes[name]) or ""))
        messages = trace_branch(nodes, leaf_id, _PARENT)
    yield from build_chat(record, [_parse_with_attachments(message, source) for message in messages], source)


def _read_memories(record: Fields, account_id: str) -> Iterator[Item]:
    texts = {"claude": record.get("conversations_memory")}
    texts |= {f"claude/{project}": text for project, text in as_dict(record.get("project_memories")).items()}
    for file in map(as_dict, as_list(record.get("memory_files"))):
        texts[f"claude/{find_name(file, 'path')}"] = file.get("content")
    for name, text in texts.items():
        yield from read_markdown(extract_text(text).splitlines(), name, f"{account_id}/{name}")


def _parse_with_attachments(message: Fields, source: Source) -> ExportedMessage | Skipped:
    attachments = []
    for file in map(as_dict, as_list(message.get("attachments"))):
        content = extract_text(file.get("extracted_content"))
        if content:
            attachments.append(f"{find_name(file, 'file_name') or 'Attachment'}:\n{content}")

    def clean(text: str) -> str:
        return "\n\n".join(filter(None, [_PLACEHOLDER.sub("", text).strip(), *attachments]))

    return parse_message(message, source, clean)
