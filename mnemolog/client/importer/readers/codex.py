"""Read Codex's transcripts in `~/.codex/sessions`.

Each message appears twice: as an event that the user saw, and as model input mixed with injected text. We use the
events, except in transcripts from early versions, which have none.

For example:

    {"type": "session_meta", "payload": {"id": "s", "cwd": "/home/ann/shop"}}
    {"type": "response_item", "payload": {"type": "message", "role": "user", "content": [{"text": "Hi"}]}}
    {"type": "event_msg", "payload": {"type": "user_message", "message": "Hi"}}
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from mnemolog.client.importer.fields import Fields, Source, as_dict, build_transcript, extract_text, find_name
from mnemolog.client.importer.items import ExportedMessage, Item, Skipped
from mnemolog.domain.chat.coding_agents import extract_typed

_EVENT_ROLES = {
    "user_message": "user",
    "UserMessage": "user",
    "agent_message": "assistant",
    "AgentMessage": "assistant",
}
_ROLLBACK = "thread_rolled_back"
_INJECTED = re.compile(r"\s*(?:<[a-z]+(?:[_ ][a-z]+)+[ >]|</?(?:image|skill)\b|# AGENTS\.md instructions)")
"""Matches text that Codex injected into the model input. This is only needed for early transcripts."""


def begins(record: Fields) -> bool:
    """Return whether a record is the first line of a transcript."""
    is_early_header = record.keys() - {"git"} == {"id", "timestamp", "instructions"}
    return is_early_header or (record.get("type") == "session_meta" and "payload" in record)


def find_chat(record: Fields) -> str | None:
    """Return "" for a header, message or rollback, and None for other lines, such as tool calls."""
    is_relevant = begins(record) or find_name(_find_payload(record), "type") in {"message", _ROLLBACK, *_EVENT_ROLES}
    return "" if is_relevant else None


def read_rows(rows: Sequence[Fields], source: Source) -> Iterator[Item]:
    """Yield the messages that the user typed or saw, excluding turns that were rolled back."""
    header = _find_payload(rows[0])
    # Skip subagent transcripts, because their prompts were not written by the user.
    if "subagent" in as_dict(header.get("source")):
        yield Skipped(len(rows), cause="subagent")
        return

    # Only read model input for roles without events, to avoid importing each message twice.
    roles_with_events = {_EVENT_ROLES.get(find_name(_find_payload(row), "type")) for row in rows}
    messages: list[ExportedMessage] = []
    for row in rows[1:]:
        payload = _find_payload(row)
        kind = find_name(payload, "type")
        role = _EVENT_ROLES.get(kind) or find_name(payload, "role")
        is_speech = kind in _EVENT_ROLES or role in {"user", "assistant"} - roles_with_events
        if kind == _ROLLBACK:
            _roll_back(messages, payload.get("num_turns"))
        elif is_speech and (text := _extract_speech(payload, role)):
            messages.append(ExportedMessage(role, text, source.find_time(row)))

    yield from build_transcript({"id": header.get("id"), "timestamp": header.get("timestamp")}, messages, source)


def _find_payload(record: Fields) -> Fields:
    payload = as_dict(record.get("payload")) or record
    return as_dict(payload.get("item")) if payload.get("type") == "item_completed" else payload


def _extract_speech(payload: Fields, role: str) -> str:
    content = payload.get("message") or payload.get("content")
    texts = list(map(extract_text, content if isinstance(content, list) else [content]))
    if role == "user" and payload.get("type") == "message":
        texts = [text for text in texts if not _INJECTED.match(text)]
    text = "\n".join(filter(None, texts))
    return extract_typed(text) if role == "user" else text.strip()


def _roll_back(messages: list[ExportedMessage], turns: object) -> None:
    """Remove the last turns in place. A turn begins with a user's message."""
    remaining_turns = turns if isinstance(turns, int) else 0
    while remaining_turns > 0 and messages:
        if messages.pop().role == "user":
            remaining_turns -= 1
