"""Load a whole export into memory, for compatibility with earlier releases.

`mnemolog.client.importer` streams instead.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from mnemolog.client.importer.fields import Source
from mnemolog.client.importer.items import Chat, ExportedMemory, ExportedMessage, Item, Problem, Record, Skipped
from mnemolog.client.importer.person import ExportedPerson
from mnemolog.client.importer.reading import read_records
from mnemolog.domain.values.errors import Malformed

__all__ = ["ChatExport", "ExportedMessage", "Known", "collect_items", "understood"]
Known = ExportedMemory


@dataclass(slots=True)
class ChatExport:
    """The full contents of an export. `talks` maps conversation names to messages, and `chats` to their details."""

    talks: dict[str, list[ExportedMessage]] = field(default_factory=dict)
    memories: list[ExportedMemory] = field(default_factory=list)
    skipped: int = 0
    chats: dict[str, Chat] = field(default_factory=dict, compare=False, repr=False)


def collect_items(items: Iterable[Item]) -> ChatExport:
    """Return all items as one export. Raises Malformed at the first error."""
    export = ChatExport()
    name_counts: Counter[str] = Counter()

    for item in items:
        match item:
            case Chat(name):
                name_counts[name] += 1
                if name_counts[name] > 1:
                    name += f"/{name_counts[name]}"
                export.talks[name] = item.messages
                export.chats[name] = item
            case ExportedMemory():
                export.memories.append(item)
            case ExportedPerson():
                message = "this is a mnemolog export; read it with `mnemolog import` or `import_items`"
                raise Malformed(message)
            case Skipped(count):
                export.skipped += count
            case Problem(detail, summary):
                if not summary:
                    raise Malformed(detail)
    return export


def understood(values: Iterable[Any], name: str) -> ChatExport:
    """Parse the JSON values of a file. `name` is the file's name, used for messages without a conversation."""
    elements = (element for value in values for element in (value if isinstance(value, list) else [value]))
    return collect_items(
        read_records((Record(f"value {number}", element) for number, element in enumerate(elements, 1)), Source(name))
    )
