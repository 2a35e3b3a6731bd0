"""Turn the changes of a batch into the fewest Redis commands, coalescing repeated writes.

1. A row is a string, and an index a sorted set in which every score is 0 (`packing.py`). A page can start after any
   member, whatever has changed before it.
2. Another sorted set, the directory, contains all index names. A name may contain user text, so it is deleted with the
   index's last row.
3. `Drop` deletes the row, its places and the blocks that cover them. The files of Redis contain the
   row until they are rewritten, which `files.py` takes care of.

A *place* is a row's entry in an index: the index's name and a score. A row has at most one in each *family* of indexes.
A *block* is cached search data for a range of an index's scores (`words/blocks.py`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from mnemolog.domain.values.view_ops import Append, Drop, Move, Op, Put, Rank, Rescore, RowOp, Unrank
from mnemolog.projections.redis_store.block_scripts import DROP_BLOCKS, UPDATE_QUEUE
from mnemolog.projections.redis_store.link import RedisCommand
from mnemolog.projections.redis_store.packing import (
    Places,
    pack_member,
    pack_row,
    stem_of,
    unpack_fields,
    unpack_places,
)
from mnemolog.projections.views import VERSION
from mnemolog.projections.views.keys import find_searched_kind

_MAX_COMMAND_ARGUMENTS = 1000
"""The argument limit for one command. It must be even, since MSET and ZADD take pairs."""
LAST_UNMARKED_RELEASE = 8
"""The last `views.VERSION` whose Redis keys had no version prefix."""


def name_release(app: str, release: int = VERSION) -> str:
    """Return the key prefix of a release's views, which lets two releases run side by side."""
    return app if release <= LAST_UNMARKED_RELEASE else f"{app}:v{release}"


@dataclass(frozen=True)
class PartitionKeys:
    """The keys of one partition in one version of the views.

    The hash tag in braces puts them all in one cluster slot.
    """

    app: str
    version: str
    partition: int
    release: int = VERSION

    @cached_property
    def prefix(self) -> str:
        """The common prefix of all keys, such as "mnemolog:v9:1:{p0}:"."""
        return f"{name_release(self.app, self.release)}:{self.version}:{{p{self.partition}}}:"

    @property
    def checkpoint(self) -> str:
        """The key of the checkpoint."""
        return self.prefix + "at"

    @property
    def last_command(self) -> str:
        """The key that stores the checkpoint's command."""
        return self.prefix + "command"

    @cached_property
    def rows(self) -> str:
        """The common prefix of the keys of rows."""
        return self.prefix + "r:"

    @property
    def directory(self) -> str:
        """The key of the set that contains all index names."""
        return self.prefix + "indexes"

    @property
    def block_queue(self) -> str:
        """The key of the queue of indexes that need new blocks (see `block_scripts.py`)."""
        return self.prefix + "block-queue"

    def row(self, key: str) -> str:
        """Return the key of a row."""
        return self.rows + key

    def index(self, name: str) -> str:
        """Return the key of an index."""
        return f"{self.prefix}i:{name}"

    def blocks(self, index: str) -> str:
        """Return the key of the hash that stores an index's blocks."""
        return f"{self.prefix}b:{index}"

    def offsets(self, name: str) -> str:
        """Return the key of a list of fact offsets."""
        return f"{self.prefix}o:{name}"


@dataclass(slots=True)
class _Row:
    """The working copy of a row during a batch. `fields` is None if the row does not exist."""

    fields: dict[str, Any] | None
    places: Places
    before: Places
    """The row's index entries before the batch."""


class Plan:
    """The net effect of a batch on each row. Raises ValueError or TypeError for values that cannot be stored."""

    def __init__(self, ops: Sequence[Op], stored: Mapping[str, bytes | None], start: int) -> None:
        """`stored` must include every row that `ops` refer to. Fact offsets below `start` have already been listed."""
        self._rows = {key: _load(key, row) for key, row in stored.items()}
        self._appended: dict[str, list[int]] = defaultdict(list)
        for op in ops:
            if isinstance(op, Append):
                self._appended[op.key] += [offset for offset in op.offsets if offset >= start]
            else:
                _apply_op(self._rows[op.key], op)

        # Collect the net changes per index. `_leaving` lists the members to remove, and `_vacated` their scores, whose
        # blocks must be deleted. `_entering` lists the arguments for ZADD.
        self._leaving: dict[str, list[bytes]] = defaultdict(list)
        self._vacated: dict[str, list[str]] = defaultdict(list)
        self._entering: dict[str, list[bytes]] = defaultdict(list)
        for key, row in self._rows.items():
            new_places: Collection[tuple[str, int]] = row.places.values()
            if row.before:
                before = set(row.before.values())
                after = set(new_places)
                for index, score in before - after:
                    self._leaving[index].append(pack_member(score, key, stem_of(index)))
                    self._vacated[index].append(str(score))
                new_places = after - before
            for index, score in new_places:
                self._entering[index] += (b"0", pack_member(score, key, stem_of(index)))

    @property
    def shrinking(self) -> list[str]:
        """The indexes that may lose their last member."""
        return [index for index in self._leaving if index not in self._entering]

    def commands(self, names: PartitionKeys, sizes: Mapping[str, int]) -> Iterator[RedisCommand]:
        """Yield the Redis commands for the batch. `sizes` gives the current size of each `shrinking` index."""
        prefix = names.rows
        dropped_keys = list[str]()
        keys_and_values = list[str | bytes]()
        for key, row in self._rows.items():
            if row.fields is None:
                dropped_keys.append(prefix + key)
            else:
                keys_and_values += (prefix + key, pack_row(key, row.fields, row.places))
        yield from _split(("UNLINK",), dropped_keys)
        yield from _split(("MSET",), keys_and_values)

        if self._vacated:  # Find stale blocks in a script, since new ones may be added before the transaction runs.
            scores = map(" ".join, self._vacated.values())
            yield ("EVAL", DROP_BLOCKS.text, len(self._vacated), *map(names.blocks, self._vacated), *scores)

        for index, members in self._leaving.items():
            yield from _split(("ZREM", names.index(index)), members)
        for index, members in self._entering.items():
            yield from _split(("ZADD", names.index(index)), members)

        if searched_indexes := [index for index in self._leaving | self._entering if find_searched_kind(index)]:
            keys = [names.block_queue]
            for index in searched_indexes:
                keys += (names.index(index), names.blocks(index))
            yield ("EVAL", UPDATE_QUEUE.text, len(keys), *keys, *searched_indexes)

        emptied = [index for index, size in sizes.items() if size <= len(self._leaving[index])]
        yield from _split(("ZREM", names.directory), emptied)
        yield from _split(("ZADD", names.directory), [part for index in self._entering for part in ("0", index)])

        for name, offsets in self._appended.items():
            yield from _split(("RPUSH", names.offsets(name)), offsets)


def _load(key: str, stored: bytes | None) -> _Row:
    if stored is None:
        return _Row(None, {}, {})
    places = unpack_places(stored)
    return _Row(unpack_fields(stored, key), dict(places), places)


def _apply_op(row: _Row, op: RowOp) -> None:
    match op:  # Common cases come first and avoid captures, which would double their cost.
        case Rank():
            row.fields = row.fields or {}
            row.places[op.family] = (op.into, op.score)
        case Put():
            row.fields = {**(row.fields or {}), **op.fields}
        case Rescore(_, family, score):
            if family in row.places:
                row.places[family] = (row.places[family][0], score)
        case Move():
            row.places = {family: (op.rename(index), score) for family, (index, score) in row.places.items()}
        case Unrank(_, family):
            row.places.pop(family, None)
        case Drop():
            row.fields = None
            row.places.clear()


def _split(command: RedisCommand, arguments: Sequence[str | bytes | int]) -> list[RedisCommand]:
    """Split a command to limit its number of arguments. Returns an empty list if there are no arguments."""
    if len(arguments) <= _MAX_COMMAND_ARGUMENTS:
        return [(*command, *arguments)] if arguments else []
    return [
        (*command, *arguments[start : start + _MAX_COMMAND_ARGUMENTS])
        for start in range(0, len(arguments), _MAX_COMMAND_ARGUMENTS)
    ]
