"""Store a person's export through the calls that any program has. An import can be repeated, also after it was killed.

1. Nothing is added to what the export has, so a memory is known by its agent, key, time and first text.
2. A memory is written version by version, and an answer's `given` gets the new ids.
3. No call can mark a message as withdrawn, so such a message is left out: it would be recalled again.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from itertools import chain
from typing import Any, NamedTuple, Protocol

from mnemolog.client.errors import Conflict, Invalid, NotFound
from mnemolog.client.importer.items import Chat, ExportedMessage
from mnemolog.client.importer.person import ExportedPerson, MemoryRow, MemoryState, MessageRow
from mnemolog.client.models import Entry, Given
from mnemolog.client.synchronous import Memory
from mnemolog.domain.speech import NO_WORDS

_BATCH_MEMORIES = 100
_NOTICES = {
    "withdrawn": "messages that an undo had withdrawn are left out: {count:,}",
    "learned": "learned memories no longer cite their messages, and stay when those are erased: {count:,}",
    "reason": "retired memories whose reason is now `removed`, without a successor: {count:,}",
    "hold": "the export names a legal hold, which is not imported; `mnemolog people hold` places one",
}
_Identity = tuple[str, str | None, datetime, str]
ChooseConversation = Callable[[Chat, str], tuple[str, Sequence[int]]]
"""Returns the conversation that a chat of an agent continues or begins, and the places of the messages it lacks."""


class Report(Protocol):
    """The counters of an `ImportReport` that this writer uses."""

    conversations: int
    messages: int
    new_messages: int
    memories: int
    new_memories: int
    kept: int

    def add_problem(self, detail: str) -> None:
        """Count something that was not imported."""


class _NewMessage(NamedTuple):
    conversation: tuple[str, str]
    row: MessageRow


class PersonWriter:
    """Writes the exports of one user. Without `write`, it only counts; without a memory, everything is new."""

    def __init__(
        self, memory: Memory | None, user: str, report: Report, choose: ChooseConversation, *, write: bool
    ) -> None:
        self._memory = memory
        self._target = memory if write else None
        self._user = user
        self._report = report
        self._choose_conversation = choose
        self._stored = self._index_memories()
        self._pending: list[tuple[MemoryRow, str]] = []
        self._new_ids: dict[str, str] = {}
        self._changes: dict[str, list[datetime]] = {}
        self._losses = Counter[str]()

    def add(self, person: ExportedPerson, agent: str | None) -> None:
        """Store what is new in an export. `agent` replaces the export's agents."""
        export = person.export
        for row in _order_memories(export.memories):
            self._add_memory(row, agent or row.agent)
        if export.messages:
            self._flush_memories()
            self._add_messages(export.messages, agent)
        self._losses["hold"] += export.hold is not None
        if export.spaces or export.sessions:
            counts = f"memory spaces ({len(export.spaces):,}) and sessions ({len(export.sessions):,})"
            self._report.add_problem(f"left out the {counts} of DataRobot's API, which only a backup can move")

    def finish(self) -> list[str]:
        """Store the last memories, and return a sentence for each kind of thing that differs from the export."""
        self._flush_memories()
        return [_NOTICES[kind].format(count=count) for kind, count in self._losses.items() if count]

    # ---- memories ----------------------------------------------------------------------------------------------------

    def _index_memories(self) -> dict[_Identity, deque[Entry]]:
        index: dict[_Identity, deque[Entry]] = defaultdict(deque)
        if (memory := self._memory) is not None:
            for entry in chain(memory.iterate(user=self._user), memory.iterate(user=self._user, retired=True)):
                first_text = entry.text if entry.version == 1 else memory.history(entry.id)[0].text
                for text in {first_text, entry.text}:  # `mnemolog list` prints no earlier versions.
                    index[entry.agent, entry.key, entry.created, text].append(entry)
        return index

    def _add_memory(self, row: MemoryRow, agent: str) -> None:
        self._report.memories += 1
        if row.id in self._changes:  # Another file of this import has had it.
            return
        self._changes[row.id] = [old.until for old in row.earlier]
        if stored := self._stored.get((agent, row.key, row.created, row.list_states()[0].text)):
            self._complete_memory(row, stored.popleft())
            return
        if len(self._pending) == _BATCH_MEMORIES or (
            row.key and any(row.key == other.key for other, _ in self._pending)
        ):
            self._flush_memories()
        if self._is_key_taken(row, agent):
            self._report.kept += 1
        else:
            self._pending.append((row, agent))

    def _is_key_taken(self, row: MemoryRow, agent: str) -> bool:
        return bool(row.key and self._memory and self._memory.list(user=self._user, agent=agent, key=row.key, limit=1))

    def _flush_memories(self) -> None:
        pending = self._pending
        self._pending = []
        try:
            self._store_memories(pending)
        except (Invalid, Conflict):
            self._stored = self._index_memories()  # A part of the batch may have been stored.
            for row, agent in pending:
                stored = self._stored.get((agent, row.key, row.created, row.list_states()[0].text))
                try:
                    self._store_memories([(row, agent)], [stored.popleft()] if stored else None)
                except (Invalid, Conflict) as error:
                    self._report.add_problem(f"memory {row.id[:100]!r}: {error}")

    def _store_memories(self, rows: Sequence[tuple[MemoryRow, str]], entries: list[Entry] | None = None) -> None:
        if self._target is not None:
            entries = entries or self._target.add_many([_make_first_version(*row) for row in rows], user=self._user)
            for (row, _), entry in zip(rows, entries, strict=True):
                self._complete_memory(row, entry)
        self._report.new_memories += len(rows)
        self._losses["learned"] += sum(row.learned is not None for row, _ in rows)
        self._losses["reason"] += sum(_is_retired(row) and row.retired != "removed" for row, _ in rows)

    def _complete_memory(self, row: MemoryRow, entry: Entry) -> None:
        """Write the versions that a stored memory lacks, unless somebody has changed it here."""
        self._new_ids[row.id] = entry.id
        states = row.list_states()
        stored = MemoryState(entry.text, entry.metadata, entry.pinned)
        if entry.retired or states[entry.version - 1 : entry.version] != [stored]:
            self._report.kept += (stored, bool(entry.retired)) != (states[-1], _is_retired(row))
            return
        if self._target is None:
            return
        try:
            for state in states[entry.version :]:
                changes = {name: value for name, value in state._asdict().items() if value != getattr(entry, name)}
                entry = self._target.update(entry.id, expected=entry.version, **changes)
            if _is_retired(row):
                self._target.retire(entry.id, expected=entry.version)
        except (Invalid, Conflict, NotFound) as error:
            self._report.add_problem(f"memory {row.id[:100]!r}: {error}")

    # ---- messages ----------------------------------------------------------------------------------------------------

    def _add_messages(self, rows: Sequence[MessageRow], agent: str | None) -> None:
        """Keep the order across conversations, as an answer may have been given any earlier message."""
        chats: dict[tuple[str, str], list[MessageRow]] = defaultdict(list)
        for row in rows:
            self._losses["withdrawn"] += row.withdrawn
            if not row.withdrawn:
                chats[row.agent, row.group].append(row)
        new = {message.row.id: message for chat in chats.values() for message in self._find_new(chat, agent)}
        batch: list[_NewMessage] = []
        for message in (new[row.id] for row in rows if row.id in new):
            waits = not {source.id for source in message.row.given or ()}.isdisjoint(other.row.id for other in batch)
            if batch and (waits or len(batch) == _BATCH_MEMORIES or message.conversation != batch[0].conversation):
                self._store_messages(batch)
                batch = []
            batch.append(message)
        self._store_messages(batch)

    def _find_new(self, rows: Sequence[MessageRow], agent: str | None) -> Iterator[_NewMessage]:
        """Yield the messages that a conversation lacks, and note the ids of the others."""
        self._report.conversations += 1
        self._report.messages += len(rows)
        agent = agent or rows[0].agent
        messages = [ExportedMessage(row.role.lower(), _get_text(row), row.created.isoformat()) for row in rows]
        try:
            name, places = self._choose_conversation(Chat(rows[0].group, messages, user=self._user), agent)
        except Invalid as error:
            self._report.add_problem(f"conversation {rows[0].group[:100]!r}: {error}")
            return
        if self._memory is not None and len(places) < len(rows):
            stored = self._memory.conversation(name, user=self._user, agent=agent).messages()
            ids = {(message.text, message.created): message.id for message in stored}
            self._new_ids |= {row.id: ids.get((_get_text(row), row.created), row.id) for row in rows}
        yield from (_NewMessage((name, agent), rows[place]) for place in places)

    def _store_messages(self, batch: Sequence[_NewMessage]) -> None:
        if batch and self._target is not None:
            name, agent = batch[0].conversation
            talk = self._target.conversation(name, user=self._user, agent=agent)
            try:
                added = talk.add_many([self._make_message(message.row) for message in batch])
            except Invalid as error:
                place = f"conversation {name[:100]!r}, {len(batch)} messages from {batch[0].row.id[:100]!r} on"
                self._report.add_problem(f"{place}: {error}")
                return
            self._new_ids |= {old.row.id: new.id for old, new in zip(batch, added, strict=False)}
        self._report.new_messages += len(batch)

    def _make_message(self, row: MessageRow) -> dict[str, Any]:
        fields = row.model_dump(include={"name", "title", "metadata", "created"})
        given = None if row.given is None else [self._translate_source(source, row) for source in row.given]
        return {"role": row.role.lower(), "text": row.content, "given": given, **fields}

    def _translate_source(self, source: Given, answer: MessageRow) -> Given:
        """An export lacks the versions that changed no value, so the answer's time bounds the new version."""
        if source.id not in self._new_ids:
            return source
        changes = sum(time <= (answer.imported or answer.created) for time in self._changes.get(source.id, ()))
        return Given(self._new_ids[source.id], min(source.version, 1 + changes))


def _order_memories(rows: Sequence[MemoryRow]) -> list[MemoryRow]:
    """Keep the order, but let a retired memory use a key before an older, current one takes it."""
    taken: set[tuple[str, str | None]] = set()
    first: set[str] = set()
    for row in rows:
        if not _is_retired(row):
            taken.add((row.agent, row.key))
        elif row.key and (row.agent, row.key) in taken:
            first.add(row.id)
    return sorted(rows, key=lambda row: row.id not in first)


def _make_first_version(row: MemoryRow, agent: str) -> dict[str, Any]:
    text, metadata, pinned = row.list_states()[0]
    names_pin = pinned or any(old.pinned is False for old in row.earlier[:1])
    return {
        **row.model_dump(include={"key", "created", "conversation"}),
        "text": text,
        "agent": agent,
        "metadata": metadata or None,
        "pinned": pinned if names_pin else None,
        "expected": 0 if row.key else None,
        "expires": None if _has_expired(row) else row.expires,
    }


def _has_expired(row: MemoryRow) -> bool:
    return row.expires is not None and row.expires <= datetime.now(UTC)


def _is_retired(row: MemoryRow) -> bool:
    return bool(row.retired) or _has_expired(row)


def _get_text(row: MessageRow) -> str:
    return "" if row.content == NO_WORDS else row.content
