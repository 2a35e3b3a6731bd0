"""Summaries that replace a session's items after compaction. The original messages are kept.

1. A summary is a single message, excluded from recall and learning. It refers to retained items by message number
   instead of copying them.
2. It stores a digest of the messages that were live when it was created, and is ignored if any of them is undone or
   erased.
"""

from __future__ import annotations

import hashlib
import json
from collections import defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Self

from mnemolog.client import Message
from mnemolog.domain.chat.bookkeeping import COMPACTED
from mnemolog.integrations._prompts import CONTEXT_BLOCK
from mnemolog.integrations.openai_agents.history import StoredItem, demote_instruction
from mnemolog.integrations.openai_agents.items import Item, describe_item, is_question, to_item, to_message


@dataclass(frozen=True, slots=True)
class Summary:
    """A stored summary of `count` messages, ending at number `through`. Entries are new items or message numbers."""

    message: Message
    through: int
    count: int
    digest: str
    entries: list[Any]

    @classmethod
    def parse(cls, message: Message) -> Self | None:
        """Return the summary that a message holds, or None."""
        if not is_summary(message):
            return None
        match message.metadata[COMPACTED], to_item(message):
            case {"through": int(through), "count": int(count), "digest": str(digest)}, {"items": [*entries]}:
                return cls(message, through, count, digest, entries)
            case _:
                return None

    def fits(self, messages: Sequence[Message]) -> bool:
        """Return whether the summary is still valid, meaning that its set of live messages is unchanged."""
        return not self.message.withdrawn and _make_digest(self._list_covered(messages)) == self.digest

    def has_lost_source(self, messages: Sequence[Message]) -> bool:
        """Return whether any summarised message was erased, which makes the summary permanently invalid."""
        return len(self._list_covered(messages)) < self.count

    def shorten(self, stored: Sequence[StoredItem]) -> list[StoredItem]:
        """Return the summary's items, followed by any later items."""
        by_number = {entry.message.number: entry for entry in stored}
        summary_items = []
        for entry in self.entries:
            if isinstance(entry, dict):
                summary_items.append(demote_instruction(StoredItem(self.message, entry)))
            elif isinstance(entry, int) and entry in by_number:
                summary_items.append(by_number[entry])
        return [*summary_items, *(entry for entry in stored if entry.message.number > self.through)]

    def _list_covered(self, messages: Sequence[Message]) -> list[Message]:
        return [message for message in drop_summaries(messages) if message.number <= self.through]


def is_summary(message: Message) -> bool:
    """Return whether a message holds a summary."""
    return COMPACTED in message.metadata


def drop_summaries(messages: Sequence[Message]) -> list[Message]:
    """Return the messages that are not summaries."""
    return [message for message in messages if not is_summary(message)]


def make_summary(items: Sequence[Item], stored: Sequence[StoredItem], messages: Sequence[Message]) -> Item:
    """Build the message that stores `items` as a summary of `messages`."""
    # Identical items can occur more than once, so give each the oldest unused number.
    numbers: dict[str, deque[int]] = defaultdict(deque)
    for message, item in stored:
        if not is_summary(message):
            numbers[_identify(item)].append(message.number)

    entries: list[Item | int] = []
    for item in items:
        originals = numbers[_identify(item)]
        entries.append(originals.popleft() if originals else _strip_context(item))

    covered = drop_summaries(messages)
    through = max((message.number for message in covered), default=-1)
    summary = to_message({"type": "mnemolog.summary", "items": entries}, "[compaction]")
    summary["metadata"][COMPACTED] = {"through": through, "count": len(covered), "digest": _make_digest(covered)}
    return summary


def _identify(item: Item) -> str:
    """Return a key that matches an item to its compacted copy, which may be reformatted or include context."""
    if item.get("role") in ("user", "system", "developer"):
        return f"{item['role']} {describe_item(_strip_context(item)).strip()}"
    if "call_id" in item:
        return f"{item.get('type')} {item['call_id']}"
    return json.dumps(item, sort_keys=True)


def _strip_context(item: Item) -> Item:

    def strip(value: Any) -> Any:
        if isinstance(value, list):
            return [strip(part) for part in value]
        if isinstance(value, dict) and "text" in value:
            return {**value, "text": strip(value["text"])}
        return CONTEXT_BLOCK.sub("", value) if isinstance(value, str) else value

    return {**item, "content": strip(item.get("content"))} if is_question(item) else item


def _make_digest(messages: Sequence[Message]) -> str:
    lines = sorted(f"{message.number} {message.id}" for message in messages if not message.withdrawn)
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:32]
