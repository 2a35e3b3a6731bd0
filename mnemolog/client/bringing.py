"""`read` and `bring`, kept for compatibility. New code uses `mnemolog.client.importer`."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from mnemolog.client.errors import Invalid
from mnemolog.client.exports import ChatExport, collect_items
from mnemolog.client.importer import Chat, ImportReport, Skipped, import_items, read_exports
from mnemolog.client.importer.writer import AGENT
from mnemolog.client.synchronous import Memory

__all__ = ["AGENT", "ImportReport", "bring", "read"]


def read(file: Path) -> ChatExport:
    """Return the contents of an export. Raises Malformed (with the line number) or Unavailable."""
    return collect_items(read_exports([file]))


def bring(
    memory: Memory | None, export: ChatExport, *, user: str | None, agent: str | None = None, write: bool = True
) -> ImportReport:
    """Like `import_items`, but raise Invalid at the end if anything was skipped."""
    chats = [
        replace(export.chats.get(name) or Chat(name, [], "excerpt"), messages=messages)
        for name, messages in export.talks.items()
    ]
    report = import_items(
        memory, [*chats, *export.memories, Skipped(export.skipped)], user=user, agent=agent, write=write
    )
    if report.problems:
        raise Invalid(report.problems[0])
    return report
