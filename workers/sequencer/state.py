"""A partition's state, with recent changes in memory and everything else in a rebuildable snapshot.

1. Decisions read the state through the `StateReader` port, and only `apply` changes it.
2. Changes since the last save are in memory. Everything else is read from the snapshot, and streams and the
   groups of messages are cached.
3. The state contains no user text. Values that are only compared are stored as 16-byte HMACs, using the snapshot's
   random key. Names appear only in the in-memory hash cache, until the next save.
4. After a failed transaction it is discarded and rebuilt from the facts, never repaired.

An *acceptance* is the idempotency window's entry for an accepted command. An *ordinal* is a fact's number in its slot.
An *owner* is any hash under which streams are listed, such as that of an agent and user, a key or a space.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol, TypeVar

from mnemolog.domain.aggregates.state import Acceptances, Delta, EventToken, Owned, Slot, Stream, Written
from mnemolog.domain.values.ids import keyed_sha256, length_prefixed
from mnemolog.domain.values.records import Position

# The caches are simply cleared when they reach these sizes.
_HOT_STREAMS = 20_000
_HOT_MESSAGES = 20_000
_CACHED_HASHES = 4_096
_EMPTY_SLOT = Slot(0, 0)
_MIN_FETCH_ROWS = 50
_NO_STREAMS: Mapping[str, int] = {}
_Row = TypeVar("_Row", Written, Owned)


class LoadedStream(NamedTuple):
    """A stream loaded from the snapshot, with its remaining facts in version order."""

    stream: Stream
    written: Sequence[Written]


class Snapshot(Protocol):
    """Persistent storage for a state. If it is lost, the facts are replayed."""

    has_own_file: bool
    """Whether the snapshot has a separate file, written only by saves, instead of sharing the log's file."""

    def start(self) -> tuple[bytes, int, Position, str]:
        """Return the key for hashes, the next fact offset, the next command position, and the last command's id."""
        ...

    def save(self, changed: Delta, offset: int, position: Position, last: str) -> bool:
        """Save the changes and the fold's progress atomically. Return False if the save is postponed."""
        ...

    def scrub(self) -> bool:
        """Overwrite the old copies of deleted rows. Return False if the caller must retry later."""
        ...

    def clear(self) -> None:
        """Delete everything."""
        ...

    def slots(self) -> dict[int, Slot]:
        """Return the counters of every slot."""
        ...

    def list_streams_being_erased(self) -> set[str]:
        """Return the streams whose erasure is unfinished."""
        ...

    def stream(self, name: str) -> Stream | None:
        """Return a stream's state, or None."""
        ...

    def key(self, hashed: bytes) -> str | None:
        """Return the id that was stored under a hash, or None."""
        ...

    def group_of(self, message: str) -> str | None:
        """Return the stream of the conversation that contains a message, or None."""
        ...

    def token(self, stream: str, sequence: int) -> EventToken | None:
        """Return the time and token count of an event, or None."""
        ...

    def acceptances(self, commands: Sequence[tuple[int, str]]) -> dict[tuple[int, str], Acceptances]:
        """Look up the acceptances of these (slot, command id) pairs."""
        ...

    def load_streams(self, names: Sequence[str]) -> dict[str, LoadedStream]:
        """Load the given streams with their unerased facts, omitting streams that do not exist.

        Streams with too many facts to read at once may be left out.
        """
        ...

    def newest(self, slot: int, size: int) -> Sequence[tuple[int, str]]:
        """Return the ordinals and command ids of a slot's latest accepted commands, newest first."""
        ...

    def list_facts(self, stream: str, subject: str | None, limit: int, above: int = -1) -> Sequence[Written]:
        """Return the first `limit` unerased facts of a stream after version `above`."""
        ...

    def written_versions(self, stream: str, versions: Sequence[int]) -> Sequence[Written]:
        """Return a stream's unerased facts with the given versions."""
        ...

    def list_owned(self, owner: bytes, limit: int, above: int = -1) -> Sequence[Owned]:
        """Return the first `limit` records that belong to an owner, after ordinal `above`."""
        ...


def empty_delta() -> Delta:
    """Return a delta that changes nothing."""
    return Delta({}, {}, {}, {}, {}, {}, {}, {}, {})


class State:
    """The state of one partition. Not thread-safe: it belongs to one sequencer."""

    def __init__(self, snapshot: Snapshot) -> None:
        """Start from the last save of the snapshot."""
        self._snapshot = snapshot
        self.has_own_file = snapshot.has_own_file
        self.saved_at = time.monotonic()
        """The time of the last save attempt."""
        self.keeps_erased = False
        """Whether the snapshot may still contain hashes of erased facts."""

        key, self.offset, self.position, self.last_command = snapshot.start()
        self._keyed = keyed_sha256(key)
        self._hashes: dict[tuple[str, ...], bytes] = {}
        self._slots = snapshot.slots()
        self.erasing = snapshot.list_streams_being_erased()
        self._hot: dict[str, Stream | None] = {}
        """A cache of the snapshot's streams. None records that a stream does not exist."""
        self._hot_groups: dict[str, str] = {}

        self._new = empty_delta()
        """The changes since the last save. They take precedence over the snapshot, and None is a deletion."""
        # Indexes of `_new.written` by stream and of `_new.owned` by owner.
        self._new_written: dict[str, dict[int, Written | None]] = {}
        self._new_owned: dict[bytes, dict[int, Owned | None]] = {}
        self._new_ordinals: dict[int, set[int]] = {}
        """The ordinals of the unsaved acceptances, by slot."""

        self._erased_up_to: dict[object, int] = {}
        """Lets `_list_unchanged` skip the erased rows at the start of each list."""
        self._accepted: dict[int, int] = {}
        """The ordinal of the newest acceptance that `apply` has seen in each slot."""
        self._window_bounds: dict[tuple[int, int], tuple[int, int]] = {}
        """Caches the first and last ordinal of each idempotency window, by slot and window size."""

        self._prefetched_acceptances: dict[tuple[int, str], Acceptances] = {}
        self._prefetched_facts: dict[str, Sequence[Written]] = {}
        self._unowned: set[bytes] = set()
        """Owners that are known to have no rows in the snapshot."""

    def expect(self, commands: Sequence[tuple[int, str]], erased: Mapping[str, int] = _NO_STREAMS) -> None:
        """Prefetch the snapshot rows needed by the next commands, given as (slot, command id) pairs.

        Retries are rare, and looking up each command separately would be slow. `erased` maps the streams whose facts
        the commands erase to their slots. These facts are loaded, with the acceptances that they came from. Later
        changes (`apply`) take precedence over prefetched rows.
        """
        self._prefetched_acceptances = {**dict.fromkeys(commands, ()), **self._snapshot.acceptances(commands)}
        self._prefetched_facts = {}
        if not erased:
            return

        if len(self._hot) >= _HOT_STREAMS:
            self._hot.clear()
        for name, (stream, written) in self._snapshot.load_streams(list(erased)).items():
            self._hot[name] = stream
            self._prefetched_facts[name] = written

        source_commands = [
            (erased[name], row.command) for name, written in self._prefetched_facts.items() for row in written
        ]
        self._prefetched_acceptances |= {
            **dict.fromkeys(source_commands, ()),
            **self._snapshot.acceptances(source_commands),
        }

    # ---- StateReader -------------------------------------------------------------------------------------------------

    def hash(self, *parts: str) -> bytes:
        """Return the 16-byte keyed hash that represents a caller's text in the state."""
        hashed = self._hashes.get(parts)
        if hashed is None:
            if len(self._hashes) >= _CACHED_HASHES:
                self._hashes.clear()
            hashed = self._hashes[parts] = self._keyed(length_prefixed(parts))[:16]
        return hashed

    def slot(self, slot: int) -> Slot:
        """Return a slot's counters."""
        return self._slots.get(slot, _EMPTY_SLOT)

    def stream(self, name: str) -> Stream | None:
        """Return a stream's state or None, loading it if it is not cached."""
        if name in self._new.streams:
            return self._new.streams[name]
        if name not in self._hot:
            if len(self._hot) >= _HOT_STREAMS:
                self._hot.clear()
            self._hot[name] = self._snapshot.stream(name)
        return self._hot[name]

    def key(self, hashed: bytes) -> str | None:
        """Return the id that was stored under a hash, or None."""
        return self._new.keys[hashed] if hashed in self._new.keys else self._snapshot.key(hashed)

    def group_of(self, message: str) -> str | None:
        """Return the stream of the conversation that contains a message, or None.

        Results are cached, since every reply in a turn refers to the same question and sources. Misses are not cached,
        because `message` may be arbitrary user text.
        """
        if message in self._new.groups:
            return self._new.groups[message]
        if message in self._hot_groups:
            return self._hot_groups[message]

        group = self._snapshot.group_of(message)
        if group is not None:
            if len(self._hot_groups) >= _HOT_MESSAGES:
                self._hot_groups.clear()
            self._hot_groups[message] = group
        return group

    def token(self, stream: str, sequence: int) -> EventToken | None:
        """Return the time and token count of an event, or None."""
        key = (stream, sequence)
        return self._new.tokens[key] if key in self._new.tokens else self._snapshot.token(stream, sequence)

    def list_acceptances(self, slot: int, command: str) -> Acceptances:
        """Return the recorded acceptances of a command id, which may include expired ones."""
        key = (slot, command)
        if key in self._new.acceptances:
            return self._new.acceptances[key]
        if key in self._prefetched_acceptances:
            return self._prefetched_acceptances[key]
        return self._snapshot.acceptances([key]).get(key, ())

    def is_outside_window(self, slot: int, ordinal: int, size: int) -> bool:
        """Return whether a command is no longer among the `size` most recently accepted ones in its slot.

        The idempotency window holds recently accepted commands, so that a retry is not executed again. An erasure calls
        this for each fact that it removes, and counting takes milliseconds, so the window's start is cached. An
        acceptance never re-enters the window, and only a new acceptance pushes one out, so only that causes a recount.
        """
        window_start, newest_at_count = self._window_bounds.get((slot, size), (0, -1))
        is_stale = newest_at_count < 0 or self._accepted.get(slot, -1) > newest_at_count
        if ordinal >= window_start and is_stale:
            newest = self._list_newest_ordinals(slot, size)
            window_start = newest[-1] if len(newest) == size else 0
            self._window_bounds[slot, size] = window_start, max(newest, default=-1)
        return ordinal < window_start

    def _list_newest_ordinals(self, slot: int, size: int) -> list[int]:
        saved = {ordinal for ordinal, _ in self._snapshot.newest(slot, size)}
        return sorted(saved.union(self._new_ordinals.get(slot, ())), reverse=True)[:size]

    def list_facts(self, stream: str, subject: str | None, limit: int) -> Sequence[Written]:
        """Return a stream's first unerased facts, restricted to one entry if `subject` is given."""
        changed = self._new_written.get(stream, {})
        if not changed:
            return self._read_saved(stream, subject, limit, -1)

        unchanged_rows = self._list_unchanged(
            (stream, subject),
            changed,
            limit,
            lambda count, above: self._read_saved(stream, subject, count, above),
        )
        new_rows = (row for row in changed.values() if row and (subject is None or row.subject == subject))
        return sorted((*unchanged_rows, *new_rows), key=lambda row: row.version)[:limit]

    def written_versions(self, stream: str, versions: Sequence[int]) -> Sequence[Written]:
        """Return a stream's unerased facts with the given versions."""
        changed_rows = [
            self._new.written[stream, version] for version in versions if (stream, version) in self._new.written
        ]
        unchanged_versions = [version for version in versions if (stream, version) not in self._new.written]

        prefetched = self._prefetched_facts.get(stream)
        if prefetched is None:
            saved = self._snapshot.written_versions(stream, unchanged_versions)
        else:
            saved = [row for row in prefetched if row.version in unchanged_versions]
        return [*(row for row in changed_rows if row), *saved]

    def _read_saved(self, stream: str, subject: str | None, limit: int, above: int) -> Sequence[Written]:
        prefetched = self._prefetched_facts.get(stream)
        if prefetched is None:
            return self._snapshot.list_facts(stream, subject, limit, above)
        return [row for row in prefetched if row.version > above and subject in {None, row.subject}][:limit]

    def list_owned(self, owner: bytes, limit: int) -> Sequence[Owned]:
        """Return the first `limit` records that belong to an owner, in ordinal order.

        Empty results are cached, because every memory change checks whether its owner is being erased, which is rare.
        """
        changed = self._new_owned.get(owner, {})
        if not changed:
            return self._load_owned(owner, limit)

        unchanged_rows = self._list_unchanged(
            owner, changed, limit, lambda count, above: self._snapshot.list_owned(owner, count, above)
        )
        return sorted((*unchanged_rows, *(row for row in changed.values() if row)), key=lambda row: row.ordinal)[:limit]

    def _load_owned(self, owner: bytes, limit: int) -> Sequence[Owned]:
        if owner in self._unowned:
            return []
        saved = self._snapshot.list_owned(owner, limit)
        if not saved:
            if len(self._unowned) >= _HOT_STREAMS:
                self._unowned.clear()
            self._unowned.add(owner)
        return saved

    def _list_unchanged(
        self,
        listing_key: object,
        changed: Mapping[int, Written | Owned | None],
        limit: int,
        fetch: Callable[[int, int], Sequence[_Row]],
    ) -> list[_Row]:
        """Return the first `limit` rows of the snapshot that have no unsaved changes.

        A batch erasure starts with the lowest rows. The erased prefix is cached, so that it is skipped once and not
        again for each batch. `fetch(count, above)` returns up to `count` rows whose first field exceeds `above`.
        """
        above = self._erased_up_to.get(listing_key, -1)
        unchanged_rows: list[_Row] = []
        is_in_erased_prefix = True

        while True:
            count = max(limit - len(unchanged_rows), _MIN_FETCH_ROWS)
            rows = fetch(count, above)
            for row in rows:
                if row[0] not in changed:
                    is_in_erased_prefix = False
                    unchanged_rows.append(row)
                elif is_in_erased_prefix and changed[row[0]] is None:
                    self._erased_up_to[listing_key] = row[0]
                else:
                    is_in_erased_prefix = False

            if len(rows) < count or len(unchanged_rows) >= limit:
                return unchanged_rows[:limit]
            above = rows[-1][0]

    # ---- the fold ----------------------------------------------------------------------------------------------------

    def apply(self, delta: Delta) -> None:
        """Apply one fact's changes to the state."""
        new = self._new
        self._slots.update(delta.slots)
        new.slots.update(delta.slots)
        new.streams.update(delta.streams)
        new.keys.update(delta.keys)
        new.groups.update(delta.groups)
        new.tokens.update(delta.tokens)
        new.acceptances.update(delta.acceptances)
        new.written.update(delta.written)
        new.erasing.update(delta.erasing)
        new.owned.update(delta.owned)

        for (slot, _), acceptances in delta.acceptances.items():
            self._new_ordinals.setdefault(slot, set()).update(acceptance.ordinal for acceptance in acceptances)
            self._accepted[slot] = max(acceptances[0].ordinal, self._accepted.get(slot, -1))

        for (stream, version), written in delta.written.items():
            self._new_written.setdefault(stream, {})[version] = written
            if written is None:
                self.keeps_erased = True

        for (owner, ordinal), owned in delta.owned.items():
            self._new_owned.setdefault(owner, {})[ordinal] = owned

        for stream, waits in delta.erasing.items():
            if waits:
                self.erasing.add(stream)
            else:
                self.erasing.discard(stream)
            self.keeps_erased = True

    @property
    def unsaved(self) -> int:
        """The approximate number of changes that would be replayed if the process stopped now."""
        return len(self._new.written) + len(self._new.streams)

    def save(self) -> None:
        """Save all changes to the snapshot. If the save is postponed, they stay in memory."""
        self.saved_at = time.monotonic()
        if not self._snapshot.save(self._new, self.offset, self.position, self.last_command):
            return
        if self.keeps_erased:
            self.keeps_erased = not self._snapshot.scrub()

        if len(self._hot) >= _HOT_STREAMS:
            self._hot.clear()
        self._hot.update(self._new.streams)
        for message in self._new.groups:
            self._hot_groups.pop(message, None)

        self._new = empty_delta()
        # These owners may now have rows in the snapshot, so invalidate their cached empty results.
        self._unowned.difference_update(self._new_owned)
        self._new_written = {}
        self._new_owned = {}
        self._new_ordinals = {}
        self._hashes = {}  # The cache keys are user text, which must not survive an erasure.
        self._erased_up_to = {}
        self._prefetched_acceptances = {}
        self._prefetched_facts = {}
