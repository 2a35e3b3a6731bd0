"""A snapshot in memory, for tests and simulations."""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.aggregates.state import Acceptances, Delta, EventToken, Owned, Slot, Stream, Written
from mnemolog.domain.values.records import START, Position
from mnemolog.workers.sequencer.state import LoadedStream, empty_delta


class MemorySnapshot:
    """Keeps the state in dictionaries."""

    has_own_file = False

    def __init__(self, key: bytes) -> None:
        """`key` is 32 random bytes, used to compute marks."""
        self._key = key
        self.clear()

    def start(self) -> tuple[bytes, int, Position, str]:
        """Return the position of the last save; see `Snapshot.start`."""
        return self._key, *self._stand

    def save(self, changed: Delta, offset: int, position: Position, last: str) -> bool:
        """Merge the changes."""
        all_of_it = self._all
        all_of_it.slots.update(changed.slots)
        all_of_it.streams.update(changed.streams)
        all_of_it.keys.update(changed.keys)
        all_of_it.groups.update(changed.groups)
        all_of_it.tokens.update(changed.tokens)
        all_of_it.acceptances.update(changed.acceptances)
        all_of_it.written.update(changed.written)
        all_of_it.erasing.update(changed.erasing)
        all_of_it.owned.update(changed.owned)
        self._stand = (offset, position, last)
        return True

    def scrub(self) -> bool:
        """Do nothing, because an in-memory snapshot leaves no stale copies."""
        return True

    def clear(self) -> None:
        self._all = empty_delta()
        self._stand = (0, START, "")

    def slots(self) -> dict[int, Slot]:
        return dict(self._all.slots)

    def list_streams_being_erased(self) -> set[str]:
        """Return the streams that are waiting to be erased."""
        return {name for name, waits in self._all.erasing.items() if waits}

    def stream(self, name: str) -> Stream | None:
        return self._all.streams.get(name)

    def key(self, mark: bytes) -> str | None:
        """Return the id stored under a hashed key, or None."""
        return self._all.keys.get(mark)

    def group_of(self, message: str) -> str | None:
        """Return the stream of the group that contains a message, or None."""
        return self._all.groups.get(message)

    def token(self, stream: str, sequence: int) -> EventToken | None:
        """Return the time and token count of an event, or None."""
        return self._all.tokens.get((stream, sequence))

    def acceptances(self, commands: Sequence[tuple[int, str]]) -> dict[tuple[int, str], Acceptances]:
        """Return the existing acceptances of these commands, each given with its slot."""
        return {at: self._all.acceptances[at] for at in commands if at in self._all.acceptances}

    def load_streams(self, names: Sequence[str]) -> dict[str, LoadedStream]:
        """Return the streams that exist, with their unerased facts."""
        wanted = {name: self._all.streams[name] for name in names if name in self._all.streams}
        written: dict[str, list[Written]] = {name: [] for name in wanted}
        for (name, _), row in self._all.written.items():
            if row and name in wanted:
                written[name].append(row)
        return {name: LoadedStream(found, sorted(written[name])) for name, found in wanted.items()}

    def newest(self, slot: int, size: int) -> Sequence[tuple[int, str]]:
        """Return (ordinal, command id) of the newest acceptances of a slot, newest first."""
        rows = (
            (a.ordinal, command)
            for (where, command), known in self._all.acceptances.items()
            if where == slot
            for a in known
        )
        return sorted(rows, reverse=True)[:size]

    def list_facts(self, stream: str, subject: str | None, limit: int, above: int = -1) -> Sequence[Written]:
        """Return a stream's first unerased facts after version `above`."""
        rows = (row for (name, v), row in self._all.written.items() if name == stream and row and v > above)
        return sorted(row for row in rows if subject is None or row.subject == subject)[:limit]

    def written_versions(self, stream: str, versions: Sequence[int]) -> Sequence[Written]:
        """Return a stream's unerased facts with these versions."""
        return [row for v in versions if (row := self._all.written.get((stream, v)))]

    def list_owned(self, owner: bytes, limit: int, above: int = -1) -> Sequence[Owned]:
        """Return an owner's first items after ordinal `above`."""
        mine = (row for (whose, at), row in self._all.owned.items() if whose == owner and row and at > above)
        return sorted(mine)[:limit]
