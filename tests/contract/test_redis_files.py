"""Dropped data is removed from Redis's files, checked by searching the files of real servers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from typing import TypeVar

import pytest

from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.view_ops import Drop, Put
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.files import RedisFiles
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.server.retention import unpurged
from tests.support.files import find_files
from tests.support.redis_servers import RedisServer
from tests.support.waiting import is_empty, until_async

pytestmark = pytest.mark.contract
SECRET = "a-text-that-is-to-be-forgotten"
T = TypeVar("T")


class Held:
    """A server, with the store and file manager of one projector process."""

    def __init__(self, server: RedisServer, pause: float = 0.001) -> None:
        self.server = server
        self.saves = "3600" in server.command
        self.now = 1
        self.files = RedisFiles(connect(server.url), lambda: self.now, pause=pause)
        self.store = RedisStore(connect(server.url), dropping=self.files.record_drop)
        self.store.expect(0, 0)
        self._offset = 0

    async def write(self, *ops: Put | Drop) -> None:
        follows, self._offset = self._offset, self._offset + 1
        checkpoint = Checkpoint(self._offset, Position(0, self._offset))
        assert await self.store.apply(0, follows, ops, checkpoint) == "applied"

    def in_files(self, text: str = SECRET) -> set[str]:
        """Return the server's files that contain a text, ignoring files that disappear."""
        return find_files(self.server.folder, text.encode())

    async def rewritten(self) -> None:
        """Retry until the files are rewritten, since another process may briefly hold the lock."""
        await until_async(self.files.step, 0.01)

    async def gone(self) -> None:
        """Wait until no file contains the text, because Redis unlinks old files in the background."""
        await until_async(self.in_files, 0.01, accept=is_empty)


def run(server: RedisServer, story: Callable[[Held], Awaitable[T]], pause: float = 0.001) -> T:

    async def whole() -> T:
        held = Held(server, pause)
        try:
            return await story(held)
        finally:
            await held.store.close()
            await held.files.close()

    return asyncio.run(whole())


@pytest.fixture(params=["log", "snapshots", "both"])
def server(request: pytest.FixtureRequest) -> Iterator[RedisServer]:
    """Yield a server with an append-only file, snapshots, or both."""
    log = "no" if request.param == "snapshots" else "yes"
    one = RedisServer("--appendonly", log, *(() if request.param == "log" else ("--save", "3600", "1")))
    yield one
    one.remove()


def test_guarantee_7_dropped_bytes_are_removed_from_the_files(server: RedisServer) -> None:
    """The remaining rows must survive a restart."""

    async def story(held: Held) -> None:
        await held.write(Put("a", {"t": SECRET}), Put("b", {"t": "stays"}))
        if held.saves:
            assert server.ask("SAVE") == "+OK"
        assert held.in_files(), "the search for bytes must find them while they are there"
        await held.write(Drop("a"))
        assert await held.files.find_oldest_drop() == 1
        await held.rewritten()
        await held.gone()
        assert await held.files.find_oldest_drop() is None
        assert not await held.files.step()
        server.restart()
        assert await held.store.rows(0, ["a", "b"]) == [None, {"t": "stays"}]

    run(server, story)


def test_guarantee_7_a_snapshot_from_before_the_last_start_is_rewritten(server: RedisServer) -> None:
    """BGSAVE or a new replica may leave a snapshot that the running server does not know about."""

    async def story(held: Held) -> None:
        await held.write(Put("a", {"text": SECRET}))
        server.ask("BGSAVE")
        await until_async(lambda: "dump.rdb" in held.in_files(), 0.01)
        server.restart()
        await held.write(Drop("a"))
        await held.rewritten()
        await held.gone()

    run(server, story)


def test_row_dropped_during_a_rewrite_is_purged_by_the_next_one(server: RedisServer) -> None:

    async def story(held: Held) -> None:
        await held.write(Put("a", {"t": SECRET}), Put("b", {"t": SECRET}))
        await held.write(Drop("a"))
        begun = held.files._rewrite

        async def meanwhile(since: int) -> None:
            await begun(since)
            await held.write(Drop("b"))

        held.files._rewrite = meanwhile  # type: ignore[method-assign]
        held.now = 7
        await held.rewritten()
        assert await held.files.find_oldest_drop() == 7
        held.files._rewrite = begun  # type: ignore[method-assign]
        await held.rewritten()
        await held.gone()
        assert await held.files.find_oldest_drop() is None

    run(server, story)


def test_rewrites_keep_a_minimum_interval_across_processes(server: RedisServer) -> None:
    """An interval of 0 disables rewrites. The pending-rewrite marker is kept, but raises no alert."""

    async def story(held: Held) -> None:
        await held.write(Put("a", {}), Drop("a"))
        assert await held.files.step()
        await held.write(Put("b", {}), Drop("b"))
        another = RedisFiles(connect(server.url), lambda: 1, pause=60)
        silent = RedisFiles(connect(server.url), lambda: 1, pause=0)
        assert [await files.step() for files in (held.files, another, silent)] == [False, False, False]
        assert await silent.find_oldest_drop() == 1
        assert [(await unpurged.make_redis_check(files)()).amount for files in (another, silent)] == [1, 0]
        await another.close()
        await silent.close()

    run(server, story, pause=60)


def test_a_redis_that_forbids_rewrites_is_reported(server: RedisServer) -> None:
    """The store keeps working, and erasures do not wait for files that cannot be rewritten."""
    server.remove()
    forbidding = RedisServer("--rename-command", "BGREWRITEAOF", "", "--rename-command", "CONFIG", "")

    async def story(held: Held) -> None:
        await held.write(Put("a", {"t": SECRET}))
        await held.write(Drop("a"))
        assert not await held.files.step()
        assert "BGREWRITEAOF" in (held.files.trouble or "")
        assert await held.files.find_oldest_drop() is None
        assert await held.files.is_rewrite_forbidden()
        assert await held.store.rows(0, ["a"]) == [None]

    try:
        run(forbidding, story)
    finally:
        forbidding.remove()


def test_file_rewrites_resume_once_the_acl_allows_them(server: RedisServer) -> None:
    async def story(held: Held) -> None:
        assert server.ask("ACL", "SETUSER", "default", "-bgsave") == "+OK"
        await held.write(Put("a", {"t": SECRET}), Drop("a"))
        assert not await held.files.step()
        assert await held.files.is_rewrite_forbidden()

        assert server.ask("ACL", "SETUSER", "default", "+bgsave") == "+OK"
        await held.write(Put("b", {}), Drop("b"))
        await held.rewritten()
        assert not await held.files.is_rewrite_forbidden()

    run(server, story)


def test_a_drop_raises_unavailable_while_redis_is_down(server: RedisServer) -> None:

    async def story(held: Held) -> None:
        await held.write(Put("a", {"t": SECRET}))
        server.kill()
        with pytest.raises(Unavailable):
            await held.write(Drop("a"))
        server.start()

    run(server, story)
