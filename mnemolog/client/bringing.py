"""Import chats and memories into a `Memory`. Importing the same export again adds only what is new.

Messages that a conversation has already are skipped. Memories are recognised by their ids in the export.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from mnemolog.cli.terminal.json_lines import documents
from mnemolog.client.errors import Invalid
from mnemolog.client.exports import ChatExport, ExportedMessage, Known, understood
from mnemolog.client.synchronous import Conversation, Memory
from mnemolog.domain.text_files import lines
from mnemolog.domain.values.errors import Malformed, Unavailable

_BLOCK = 1 << 20
_PAGE = 1_000
AGENT = "assistant"


@dataclass(slots=True)
class ImportReport:
    """The contents of an export, and how much of it is new."""

    conversations: int = 0
    messages: int = 0
    new_messages: int = 0
    memories: int = 0
    new_memories: int = 0
    skipped: int = 0


def read(file: Path) -> ChatExport:
    """Return the contents of an export. Raises Malformed with the line, or Unavailable."""
    try:
        with file.open("rb") as opened:
            return understood(_values(lines(iter(lambda: opened.read(_BLOCK), b""))), file.stem)
    except OSError as error:
        message = f"{file} cannot be read: {error.strerror}"
        raise Unavailable(message) from error
    except Malformed as error:
        message = f"{file}: {error}"
        raise Malformed(message) from None


def _values(said: Iterator[str]) -> Iterator[Any]:
    for document in documents(said):
        if document.why:
            message = f"line {document.line}: {document.why}"
            raise Malformed(message)
        yield document.value


def bring(
    memory: Memory | None, export: ChatExport, *, user: str | None, agent: str | None = None, write: bool = True
) -> ImportReport:
    """Add what is new in an export; with `write` false, only count it. Without a memory, everything is new.

    `user` is the user in the export, `agent` the agent that gets the data. Memories may have their own. Raises Invalid.
    """
    if (export.talks and not user) or any(not (user or known.user) for known in export.memories):
        message = "say who the user in this export is"
        raise Invalid(message)
    report = ImportReport(len(export.talks), sum(map(len, export.talks.values())), skipped=export.skipped)
    for name, messages in export.talks.items():
        new = messages
        if memory is not None:
            talk = memory.conversation(name, user=user or "", agent=agent or AGENT)
            new = list(_unsaid(talk, messages))
            if write:
                talk.add_many([{name: value for name, value in asdict(one).items() if value} for one in new])
        report.new_messages += len(new)
    whose = [replace(one, user=user or one.user, agent=agent or one.agent or AGENT) for one in export.memories]
    unknown = whose if memory is None else _unknown(memory, whose)
    if memory is not None and write:
        memory.add_many([asdict(one) for one in unknown])
    report.memories, report.new_memories = len(whose), len(unknown)
    return report


def _unsaid(talk: Conversation, messages: Sequence[ExportedMessage]) -> Iterator[ExportedMessage]:
    """Yield the messages that a conversation does not have. Equal messages are counted."""
    there: Counter[tuple[str, str, datetime | None]] = Counter()
    for old in talk.messages():
        there.update([(old.role, old.text, old.created), (old.role, old.text, None)])
    for one in messages:
        mark = (one.role, one.text, datetime.fromisoformat(one.created) if one.created else None)
        if there[mark]:
            there[mark] -= 1
        else:
            yield one


def _unknown(memory: Memory, several: Sequence[Known]) -> list[Known]:
    """Return the memories that are new or have changed."""
    there: dict[tuple[str, str, str | None], tuple[str, Any]] = {}
    for user in {known.user for known in several}:
        page = memory.list(user=user, limit=_PAGE)
        there |= {(one.user, one.agent, one.key): (one.text, one.metadata) for one in page}
        while page.next:
            page = memory.list(user=user, limit=_PAGE, after=page.next)
            there |= {(one.user, one.agent, one.key): (one.text, one.metadata) for one in page}
    return [one for one in several if there.get((one.user, one.agent, one.key)) != (one.text, one.metadata)]
