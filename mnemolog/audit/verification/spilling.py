"""A dictionary that spills its entries to a temporary file when it grows, so that an audit's memory is bounded.

SQLite unlinks the file as soon as it is opened, so nothing is left behind even after a crash.
"""

from __future__ import annotations

import pickle
import sqlite3
import weakref
from collections.abc import Iterator, MutableMapping
from itertools import islice
from typing import Any, TypeVar

IN_MEMORY = 5_000  # the most entries that stay in memory
_BUCKETS = 1 << 20
_MISSING: Any = object()
_V = TypeVar("_V")


class SpillingDict(MutableMapping[str, _V]):
    """A mapping that spills to disk. A value that was read may be a copy: assign it back before mutating it."""

    def __init__(self) -> None:
        self._recent: dict[str, _V] = {}  # these override the file's entries
        self._file: sqlite3.Connection | None = None
        self._used_buckets = bytearray()
        """One flag per hash bucket, set if any key in that bucket has been written to the file.

        This lets most lookups of new keys skip the SQLite query.
        """

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the entries in batches, so that neither the sender nor the receiver holds all of them as objects."""
        entries = self.items()
        return SpillingDict, (), [pickle.dumps(batch) for batch in iter(lambda: list(islice(entries, IN_MEMORY)), [])]

    def __setstate__(self, batches: list[bytes]) -> None:
        for batch in batches:
            self.update(pickle.loads(batch))  # noqa: S301 -- from one of our own processes

    def get(self, key: str, default: Any = None) -> Any:
        """Return a key's value, or `default`."""
        if (value := self._recent.get(key, _MISSING)) is not _MISSING:
            return value
        if file := self._find_file(key):
            for (stored,) in file.execute("SELECT value FROM entries WHERE key = ?", (key,)):
                return pickle.loads(stored)  # noqa: S301 -- only this object can write the file
        return default

    def __getitem__(self, key: str) -> _V:
        value: _V = self.get(key, _MISSING)
        if value is _MISSING:
            raise KeyError(key)
        return value

    def __setitem__(self, key: str, value: _V) -> None:
        """Keep a value in memory, at least until the next assignment."""
        if len(self._recent) >= IN_MEMORY and key not in self._recent:
            self._spill()
        self._recent[key] = value

    def __delitem__(self, key: str) -> None:
        file = self._find_file(key)
        stored = file is not None and file.execute("DELETE FROM entries WHERE key = ?", (key,)).rowcount
        if key in self._recent or not stored:
            del self._recent[key]  # raises KeyError if neither has it

    def items(self) -> Iterator[tuple[str, _V]]:  # type: ignore[override]  # A view would send a query for each key.
        """Yield all keys with their values."""
        if self._file is None:
            return iter(self._recent.items())
        entries = self._spill().execute("SELECT key, value FROM entries")
        return ((key, pickle.loads(stored)) for key, stored in entries)  # noqa: S301 -- as in `get`

    def __iter__(self) -> Iterator[str]:
        if self._file is None:
            return iter(self._recent)
        return (key for (key,) in self._spill().execute("SELECT key FROM entries"))

    def __len__(self) -> int:
        if self._file is None:
            return len(self._recent)
        return int(self._spill().execute("SELECT count(*) FROM entries").fetchone()[0])

    def _find_file(self, key: str) -> sqlite3.Connection | None:
        """Return the connection to the spill file, or None if the key is certainly not in that file."""
        return self._file if self._used_buckets and self._used_buckets[hash(key) % _BUCKETS] else None

    def _spill(self) -> sqlite3.Connection:
        """Move all entries to the file, which is created at first use, and return its connection."""
        if self._file is None:
            self._file = sqlite3.connect("", check_same_thread=False)
            weakref.finalize(self, self._file.close)
            self._file.executescript("PRAGMA journal_mode=OFF; CREATE TABLE entries (key TEXT PRIMARY KEY, value BLOB)")
            self._used_buckets = bytearray(_BUCKETS)

        for key in self._recent:
            self._used_buckets[hash(key) % _BUCKETS] = True
        entries = ((key, pickle.dumps(value)) for key, value in self._recent.items())
        self._file.executemany("INSERT OR REPLACE INTO entries VALUES (?, ?)", entries)
        self._recent.clear()
        return self._file
