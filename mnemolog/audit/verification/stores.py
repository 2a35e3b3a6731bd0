"""Compare the stored views with a fold of the log.

This compares every row, its places, every index and the offset lists. The fold is a separate, simple implementation, so
that the store is not checked against itself.

A row's *places* say which sorted indexes list it, and with what score.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, MutableMapping, Sequence
from functools import partial
from itertools import groupby, islice
from operator import attrgetter
from typing import Any, TypeVar

import msgspec

from mnemolog.audit.log_reader import Differences, Facts, WatchedReader, pages
from mnemolog.audit.verification.spilling import SpillingDict
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.audit import OnProgress, StoredIndex, StoredRow, StoredViews, digest_members, ignore_progress
from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.fact_lists import locate
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.domain.values.view_ops import Drop, Move, Op, Put, Rank, Rescore, Unrank

_ATTEMPTS = 50
"""How many times to recheck differences while a projector is writing, before reporting them."""
_ROWS_AT_ONCE = 1_000
"""The number of rows compared before yielding to other tasks. A store in a file never yields by itself."""
Project = Callable[[Fact], Sequence[Op]]
_Places = dict[str, tuple[str, int]]
_pack_row = msgspec.msgpack.Encoder().encode
_unpack_row = msgspec.msgpack.Decoder(tuple[bytes, _Places | None]).decode
_V = TypeVar("_V")


class _Decoded(Mapping[str, _V]):
    """A read-only mapping that decodes packed rows on access, and returns their fields or their index positions."""

    def __init__(self, packed: Mapping[str, bytes], select: Callable[[bytes, _Places | None], _V]) -> None:
        self._packed = packed
        self._select = select

    def __getitem__(self, key: str) -> _V:
        return self._select(*_unpack_row(self._packed[key]))

    def __iter__(self) -> Iterator[str]:
        return iter(self._packed)

    def __len__(self) -> int:
        return len(self._packed)


class FoldedViews:
    """The rows and places of one partition, folded from the log."""

    def __init__(self, project: Project, mapping: Callable[[], MutableMapping[str, Any]] = SpillingDict) -> None:
        """`project` returns the changes that a fact makes to the views; `mapping` creates the containers for them."""
        self._project = project
        self.packed: MutableMapping[str, bytes] = mapping()
        """The JSON and index positions of each row, packed into bytes.

        They are kept encoded because rows are compared as text, and rarely change.
        """
        self.rows: Mapping[str, dict[str, Any]] = _Decoded(self.packed, lambda text, _: canonical_json.reread(text))
        self.places: Mapping[str, _Places | None] = _Decoded(self.packed, lambda _, places: places)
        """Each row's index and score, by row key and index family."""
        self.dropped: MutableMapping[str, int] = mapping()
        """The offset of the fact that dropped each row, by row key."""
        self.offset = 0  # the offset of the next record
        self.unlisted = Differences()
        """The differences that `watch_lists` reports for facts that are missing from the store's offset lists."""
        self.listed_below = 0
        """The log offset up to which `watch_lists` has checked the store's offset lists."""

    def take(self, fact: Fact) -> None:
        """Fold one fact."""
        # A fact usually makes several changes to one row, so load and store the row only once.
        for key, ops in groupby(self._project(fact), key=attrgetter("key")):
            row = places = None
            if packed := self.packed.get(key):
                text, places = _unpack_row(packed)
                row = canonical_json.reread(text)
            for op in ops:
                match op:
                    case Rank():
                        row, places = row or {}, places or {}
                        places[op.family] = op.into, op.score
                    case Put():
                        row = {**(row or {}), **op.fields}
                        if self.dropped.get(key) is not None:
                            del self.dropped[key]
                    case Rescore() if places and op.family in places:
                        places[op.family] = places[op.family][0], op.score
                    case Move() if places:
                        places = {family: (op.rename(index), score) for family, (index, score) in places.items()}
                    case Unrank() if places:
                        places.pop(op.family, None)
                    case Drop():
                        row = places = None
                        self.packed.pop(key, None)
                        self.dropped[key] = fact.offset
                    case _:  # The change refers to an index that the row isn't in.
                        pass

            if row is not None:
                self.packed[key] = _pack_row((canonical_json.dumps_fast(row), places))

    def watch_lists(self, log: Facts, views: StoredViews | None, below: int) -> Facts:
        """Wrap `log` in a reader that checks that each record before the offset `below` is in the offset lists.

        This saves a separate pass over the log. Each record is checked only once, and reading must begin at the start.
        """

        async def check(partition: int, page: Sequence[FactRecord]) -> None:
            if views and (page := [record for record in page if self.listed_below <= record.offset < below]):
                self.listed_below = page[-1].offset + 1
                for name in await views.find_unlisted(partition, locate(page)):
                    text = f"partition {partition}: the list {name} lacks facts below offset {self.listed_below}"
                    self.unlisted.wrong(text)

        return WatchedReader(log, check)

    def take_records(self, records: Sequence[FactRecord]) -> None:
        """Fold the facts among these records."""
        for record in records:
            if record.key != CONTROL_KEY and record.value is not None:
                self.take(decode_fact(record, linked=False))
            self.offset = record.offset + 1

    def indexes(self) -> MutableMapping[str, tuple[int, int]]:
        """Return the digest and member count of every index."""
        digests = SpillingDict[tuple[int, int]]()
        entries = iter(self.packed.items())
        while batch := list(islice(entries, _ROWS_AT_ONCE)):
            members = defaultdict(list)
            for key, packed in batch:
                for index, score in (_unpack_row(packed)[1] or {}).values():
                    members[index].append((score, key))
            for index, added in members.items():
                digest, size = digests.get(index, (0, 0))
                digests[index] = digest + digest_members(added), size + len(added)
        return digests


async def compare(
    log: Facts,
    views: StoredViews,
    folded: FoldedViews,
    partition: int,
    differences: Differences,
    on_progress: OnProgress = ignore_progress,
) -> int:
    """Compare the stored views with the fold, report differences, and return the number of rows compared.

    1. Fold up to the checkpoint of the store, and compare everything.
    2. A differing row or index may have changed while it was read. Compare only those again, until the checkpoint does
       not move during a comparison.
    """
    checkpoint = await views.checkpoint(partition)
    if checkpoint is None:
        if folded.rows or await log.end(partition):
            differences.wrong(f"partition {partition}: there are facts, but no views")
        return 0
    if checkpoint.offset > await log.end(partition):
        differences.wrong(
            f"partition {partition}: the views are at offset {checkpoint.offset}, after the end of the log"
        )
        return 0

    await fold_to(log, folded, partition, checkpoint.offset)
    report = partial(on_progress, f"compare partition {partition}")
    wrong_rows = await row_differences(views, folded, partition, rows=None, on_compared=report)
    wrong_indexes = await _index_differences(views, folded, partition, names=None)

    for _ in range(_ATTEMPTS):
        if not wrong_rows and not wrong_indexes:
            break
        before = await views.checkpoint(partition)
        if before is None or before.offset < folded.offset:
            differences.wrong(f"partition {partition}: the checkpoint of the views has moved backwards")
            break
        await fold_to(log, folded, partition, before.offset)
        wrong_rows = await row_differences(views, folded, partition, sorted(wrong_rows))
        wrong_indexes = await _index_differences(views, folded, partition, sorted(wrong_indexes))
        if before == await views.checkpoint(partition):
            break

    for text in [*wrong_rows.values(), *wrong_indexes.values()]:
        differences.wrong(text)

    # The fold may have stopped short of the checkpoint, so check that the remaining facts are in the offset lists too.
    watched = folded.watch_lists(log, views, checkpoint.offset)
    async for _ in pages(watched, partition, folded.listed_below, checkpoint.offset):
        pass
    differences.add(folded.unlisted)
    return len(folded.rows)


async def fold_to(log: Facts, folded: FoldedViews, partition: int, offset: int) -> None:
    """Continue the fold up to an offset. Raises Malformed for a fact that cannot be read."""
    if folded.offset < offset:
        async for page in pages(log, partition, folded.offset, offset):
            folded.take_records(page)
            await asyncio.sleep(0)  # Let other tasks run, because SQLite reads block the event loop.
        folded.offset = offset


async def row_differences(
    views: StoredViews,
    folded: FoldedViews,
    partition: int,
    rows: Sequence[str] | None,
    on_compared: Callable[[int, int], None] = lambda *_: None,
) -> dict[str, str]:
    """Compare the stored rows with the expected ones, and return a description of each mismatch, by key.

    `rows` lists the keys to compare, or is None to compare all rows. `on_compared` is called with the number of rows
    compared so far and the expected total.
    """
    if rows is not None and not rows:
        return {}

    wrong: dict[str, str] = {}
    stored_keys = SpillingDict[None]()
    compared, expected_count = 0, len(folded.rows)
    async for row in views.rows(partition, rows):
        compared += 1
        if compared % _ROWS_AT_ONCE == 0:
            on_compared(compared, expected_count)
            await asyncio.sleep(0)
        stored_keys[row.key] = None
        if text := _compare_row(row, folded):
            wrong[row.key] = text

    on_compared(compared, compared)
    # All stored rows matched and the counts agree, so no row is missing.
    if not wrong and len(stored_keys) == expected_count:
        return wrong
    wanted_keys = folded.rows if rows is None else rows
    for key in wanted_keys:
        if key not in stored_keys and key in folded.packed:
            wrong[key] = f"row {key} is missing"
    return wrong


async def _index_differences(
    views: StoredViews, folded: FoldedViews, partition: int, names: Sequence[str] | None
) -> dict[str, str]:
    """Describe each mismatched index, by name. `names` are the indexes to compare, or None for all."""
    if names is not None and not names:
        return {}

    wrong: dict[str, str] = {}
    expected = folded.indexes()
    stored_names = SpillingDict[None]()
    async for index in views.indexes(partition, names):
        stored_names[index.name] = None
        digest, size = expected.get(index.name, (0, 0))
        if text := _compare_index(index, digest, size):
            wrong[index.name] = text

    wanted_names = expected if names is None else names
    for name in wanted_names:
        if name not in stored_names and name in expected:
            wrong[name] = f"index {name} is missing"
    return wrong


def _compare_row(row: StoredRow, folded: FoldedViews) -> str:
    if (packed := folded.packed.get(row.key)) is None:
        return f"row {row.key} exists, but should not according to the log"
    text, places = _unpack_row(packed)
    # Compare the text first, because that is fast. If it differs, the values may still be equal, for example if the
    # fields are in another order.
    if row.said != text.decode():
        expected_fields, stored_fields = canonical_json.reread(text), row.fields
        if canonical_json.canonical(expected_fields) != canonical_json.canonical(stored_fields):
            fields = sorted(
                name
                for name in expected_fields.keys() | stored_fields.keys()
                if not _has_same_field(expected_fields, stored_fields, name)
            )
            return f"row {row.key} differs from the log in {', '.join(fields)}"
    if row.places != (places or {}):
        return f"row {row.key} has an index position that does not match the log"
    return ""


def _has_same_field(left: Mapping[str, Any], right: Mapping[str, Any], name: str) -> bool:
    return (
        name in left and name in right and canonical_json.canonical(left[name]) == canonical_json.canonical(right[name])
    )


def _compare_index(index: StoredIndex, digest: int, size: int) -> str:
    if index.digest != digest:
        return f"index {index.name} has members that do not match the log"
    if index.size != size:
        return (
            f"index {index.name} reports its size as {index.size}, "
            f"but has {format_count(size, 'row')} according to the log"
        )
    if index.listed != bool(size):
        return f"the list of indexes has a wrong entry for {index.name}"
    return ""
