"""Import chats and memories that other products have exported.

    with Memory("./memory") as memory:
        report = import_items(memory, read_exports([Path("export.zip")]), user="ann")

`files` opens archives and folders, `json_stream` and `tables` cut a file into records, a reader in `readers` turns a
record into items, `owners` decides whose they are, `projects` where those of coding agents belong, and `writer` stores
what is new. All of it streams: one conversation or Markdown file is in memory at a time. Only a shared handbook is read
whole before it is stored.
"""

from __future__ import annotations

from mnemolog.client.importer.items import Chat, ExportedMemory, ExportedMessage, Item, Problem, Skipped
from mnemolog.client.importer.reading import read_exports
from mnemolog.client.importer.writer import ImportReport, import_items

__all__ = [
    "Chat",
    "ExportedMemory",
    "ExportedMessage",
    "ImportReport",
    "Item",
    "Problem",
    "Skipped",
    "import_items",
    "read_exports",
]
