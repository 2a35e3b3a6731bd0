"""Import chats and memories exported from other products.

    with Memory("./memory") as memory:
        report = import_items(memory, read_exports([Path("export.zip")]), user="ann")

`files` opens archives and folders, and `json_stream` and `tables` split files into records. The `readers` turn records
into items, `owners` assigns them to users, `projects` assigns coding agents' items to projects, and `writer` stores the
new ones. Everything is streamed, so only one conversation or Markdown file is in memory at a time. The exception is a
shared handbook, which is read in full before it is stored.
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
