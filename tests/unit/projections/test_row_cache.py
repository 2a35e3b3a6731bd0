"""The row cache never returns data that a finished commit has changed or removed."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.view_ops import Drop, Op, Put, Rank
from mnemolog.projections.stores import row_cache
from mnemolog.projections.stores.row_cache import RowCache
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.projections.views import keys
from mnemolog.workers.log.sqlite.log import connect

pytestmark = pytest.mark.unit
KEY, INDEX = keys.token("acme", "t-1"), keys.index("token", "hash")
CREATED: Sequence[Op] = (Put(KEY, {"id": "t-1"}), Rank(KEY, "credential", INDEX, 1))


class Opened:
    """A caching store that counts its table reads."""

    def __init__(self, folder: Path) -> None:
        self.reads = 0
        self.store = SqliteStore(lambda: connect(folder / "m.db", durable=False), RowCache(("token",)))
        read = self.store._read

        def counted(ask: Any) -> Any:
            self.reads += 1
            return read(ask)

        self.store._read = counted  # type: ignore[method-assign]
        self.at = 0
        self.apply(*CREATED)

    def apply(self, *ops: Op) -> None:
        """Apply one more batch."""
        self.at += 1
        checkpoint = Checkpoint(self.at, Position(0, self.at))
        assert asyncio.run(self.store.apply(0, self.at - 1, ops, checkpoint)) == "applied"

    def page(self) -> Sequence[object]:
        """Look up the token as authentication does."""
        return asyncio.run(self.store.page(0, INDEX, limit=1))


@pytest.fixture
def opened(tmp_path: Path) -> Any:
    found = Opened(tmp_path)
    yield found
    asyncio.run(found.store.close())


def test_a_revoked_credential_is_gone_from_the_cache_by_the_next_request(opened: Opened) -> None:
    """The credential is read from the table once, even during other writes, and again only after it changes."""
    assert opened.page() == [(1, KEY, {"id": "t-1"})]
    before = opened.reads
    opened.apply(Put("acme/memory/m", {"text": "something else"}))
    assert opened.page() == [(1, KEY, {"id": "t-1"})]
    assert opened.reads == before
    opened.apply(Drop(KEY))
    assert opened.page() == []
    opened.apply(*CREATED)
    assert opened.page() == [(1, KEY, {"id": "t-1"})]


def test_a_credential_that_is_revoked_while_it_is_read_is_not_cached(
    opened: Opened, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The request in flight may still succeed, but the next one must not."""
    read = opened.store._read_page

    async def interrupted(*asked: Any) -> Any:
        found = await read(*asked)
        monkeypatch.undo()
        await asyncio.to_thread(opened.apply, Drop(KEY))
        return found

    monkeypatch.setattr(opened.store, "_read_page", interrupted)
    assert opened.page() == [(1, KEY, {"id": "t-1"})]
    assert opened.page() == []


def test_cached_rows_reflect_the_last_batch(opened: Opened, monkeypatch: pytest.MonkeyPatch) -> None:
    def rows(*wanted: str) -> Sequence[object]:
        return asyncio.run(opened.store.rows(0, wanted))

    opened.apply(Put("a", {"n": 1}), Put("b", {"n": 2}))
    before = opened.reads
    assert rows("b", "a") == [{"n": 2}, {"n": 1}]
    assert opened.reads == before
    assert rows("a", "c") == [{"n": 1}, None]
    opened.apply(Drop("a"), Put("b", {"m": 3}))
    assert rows("a", "b") == [None, {"n": 2, "m": 3}]
    monkeypatch.setattr(row_cache, "_MAX_ROWS", 1)
    opened.apply(Put("d", {"n": 4}), Put("e", {"n": 5}))
    assert rows("d", "e", "b") == [{"n": 4}, {"n": 5}, {"n": 2, "m": 3}]
    assert len(opened.store._cache._rows) == 1  # type: ignore[union-attr]


def test_cleared_views_are_cleared_in_memory_too(opened: Opened) -> None:
    assert opened.page()
    opened.store.clear()
    assert opened.page() == []
    assert asyncio.run(opened.store.rows(0, [KEY])) == [None]


def test_a_row_is_read_from_its_table_once(opened):
    opened.store._cache.forget()
    opened.apply(Put("a", {"n": 1}))
    before = opened.reads
    for _ in range(2):
        assert asyncio.run(opened.store.rows(0, [KEY, "a"])) == [{"id": "t-1"}, {"n": 1}]
    assert opened.reads == before + 1


@pytest.mark.parametrize("has_begun", [False, True])
def test_guarantee_7_a_row_that_is_erased_while_it_is_read_is_not_cached(has_begun):
    cache = RowCache()
    cache.finish_batch({"other": '{"n":1}'})
    table = {"secret": {"text": "quokka"}, "other": {"n": 1}}
    if has_begun:
        cache.begin_batch([Drop("secret")])

    def select_and_erase(wanted):
        rows = {key: table[key] for key in wanted if key in table}
        if table.pop("secret", None):
            cache.begin_batch([Drop("secret")])
            cache.finish_batch({})
        return row_cache.StoredRows(rows, dict.fromkeys(rows, 20))

    assert cache.read_through(["secret", "other"], select_and_erase) == {"other": {"n": 1}}
    assert "quokka" not in repr(vars(cache))


def test_guarantee_7_an_erasure_is_seen_although_its_absence_was_cached(opened):
    index, key = keys.index("erased-owners", "acme"), keys.owner("acme", "o-1")
    assert asyncio.run(opened.store.page(0, index)) == []
    before = opened.reads
    assert asyncio.run(opened.store.page(0, index)) == []
    assert opened.reads == before

    opened.apply(Put(key, {"id": "o-1"}), Rank(key, "tenant", index, 1))
    assert asyncio.run(opened.store.page(0, index)) == [(1, key, {"id": "o-1"})]
