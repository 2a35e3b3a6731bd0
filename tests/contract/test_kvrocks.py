"""Kvrocks-specific behaviour of the store, checked against a real server and its files."""

import asyncio
import logging
import shutil

import pytest

from mnemolog.domain.ports.audit import digest_members
from mnemolog.domain.ports.storage import Span
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.view_ops import Drop, Put, Rank
from mnemolog.projections.redis_store import address_watch, kvrocks
from mnemolog.projections.redis_store import files as files_module
from mnemolog.projections.redis_store import store as store_module
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.dump import RedisDump
from mnemolog.projections.redis_store.files import RedisFiles
from mnemolog.projections.redis_store.identity import _KvrocksRun
from mnemolog.projections.redis_store.link import Link
from mnemolog.projections.redis_store.store import RedisStore
from tests.support.files import find_files
from tests.support.redis_servers import KvrocksServer
from tests.support.redis_stores import Corner
from tests.support.store_story import at
from tests.support.waiting import is_empty, until, until_async

pytestmark = pytest.mark.contract
TEXT, NAME = "a-text-to-forget", "a-name-to-forget"


class Views:
    """A private server with a projector's clients."""

    def __init__(self, runner, settings):
        self.run = runner.run
        self.server = KvrocksServer(*settings)
        self.corner = Corner(self.server.url)
        self.files = RedisFiles(connect(self.server.url), lambda: 1, app=self.corner.app, pause=0.001)
        self.store = RedisStore(connect(self.server.url), app=self.corner.app, dropping=self.files.record_drop)
        self.store.expect(0, 0)
        self.offset = 0

    def write(self, *ops):
        assert self.run(self.store.apply(0, self.offset, ops, at(self.offset + 1))) == "applied"
        self.offset += 1

    def fill(self, rows):
        self.write(*(op for n in range(rows) for op in (Put(f"k{n}", {}), Rank(f"k{n}", "f", "i", n))))

    def find(self, text):
        return find_files(self.server.folder, text.encode())

    def rewrite_files(self):
        until(lambda: self.run(self.files.step()))

    def close(self):
        for client in (self.store, self.files, self.corner):
            self.run(client.close())
        self.server.remove()


@pytest.fixture
def start(monkeypatch):
    monkeypatch.setattr(address_watch, "_HANDOVER_SECONDS", 0)
    with asyncio.Runner() as runner:
        started = []
        yield lambda *settings: started.append(Views(runner, settings)) or started[-1]
        for views in started:
            views.close()


@pytest.mark.parametrize("is_compacted", [False, True])
@pytest.mark.parametrize("snapshots", ["no", "yes"])
def test_guarantee_7_dropped_rows_blocks_and_names_are_removed_from_the_files(start, snapshots, is_compacted):
    views = start("--txn-context-enabled", snapshots)
    views.write(Put("a", {"t": TEXT}), Rank("a", "f", NAME, 1), Put("b", {"t": "stays"}), Rank("b", "f", "other", 1))
    views.run(views.store.put_block(0, NAME, "words", Span(1, 1, 1), TEXT.encode()))
    if is_compacted:
        views.write(Put("c", {}), Drop("c"))
        views.rewrite_files()
    assert any(name.endswith(".sst" if is_compacted else ".log") for name in views.find(TEXT) & views.find(NAME))
    views.write(Drop("a"))
    assert views.run(views.files.find_oldest_drop()) == 1
    views.rewrite_files()
    until(lambda: not views.find(TEXT) and not views.find(NAME))
    assert views.run(views.files.find_oldest_drop()) is None
    views.server.restart()
    assert views.run(views.store.rows(0, ["a", "b"])) == [None, {"t": "stays"}]


def test_guarantee_7_manifest_is_reported_while_it_contains_an_erased_name(start):
    """Kvrocks also flushes files on its own, such as at startup.

    Restarting before compaction does not remove a name.
    """
    views = start()

    def is_reported():
        assert views.run(views.files.find_oldest_drop()) is None
        return views.run(views.files.find_oldest_in_manifest()) == 1

    views.write(Put("a", {"t": TEXT}), Rank("a", "f", NAME, 1))
    assert not is_reported()
    views.server.restart()
    views.write(Drop("a"))
    views.server.restart()
    views.rewrite_files()
    until(lambda: not views.find(TEXT) and [name.partition("-")[0] for name in views.find(NAME)] == ["MANIFEST"])
    assert is_reported()
    assert views.server.ask("BGSAVE") == "+OK"  # BGSAVE overwrites the timestamp that otherwise shows the start time.
    until((views.server.folder / "data" / "backup").exists)
    assert is_reported()
    shutil.rmtree(views.server.folder / "data" / "backup")
    views.server.restart()
    until(lambda: not views.find(NAME))
    assert not is_reported()


def test_guarantee_7_erasure_stays_pending_while_a_backup_exists(start):
    views = start()
    views.write(Put("a", {"t": TEXT}))
    assert views.server.ask("BGSAVE") == "+OK"
    until((views.server.folder / "data" / "backup").exists)
    views.write(Drop("a"))
    assert not views.run(views.files.step())
    assert "set max-backup-to-keep to 0" in views.files.trouble
    assert views.run(views.files.find_oldest_drop()) == 1
    assert views.find(TEXT)
    assert views.server.ask("CONFIG", "SET", "max-backup-to-keep", "0") == "+OK"
    views.rewrite_files()
    until(lambda: not views.find(TEXT), pause=0.5)


def test_guarantee_7_erasure_stays_pending_if_compaction_is_interrupted(start, monkeypatch):
    views = start()
    views.write(Put("a", {"t": TEXT}))
    views.write(Drop("a"))
    ask = Link.ask

    async def ask_and_kill(link, *commands):
        replies = await ask(link, *commands)
        if commands == (("COMPACT",),):
            views.server.restart()
        return replies

    with monkeypatch.context() as patch:
        patch.setattr(Link, "ask", ask_and_kill)
        assert not views.run(views.files.step())
    assert views.run(views.files.find_oldest_drop()) == 1
    views.rewrite_files()
    until(lambda: not views.find(TEXT))


def test_an_unexpected_error_is_logged_and_the_files_are_rewritten_later(start, monkeypatch, caplog):
    views, errors = start(), [KeyError("is_compacting")]
    views.write(Put("a", {"t": TEXT}))
    views.write(Drop("a"))

    async def fail_once(*arguments):
        if errors:
            raise errors.pop()
        await kvrocks.compact(*arguments)

    async def run_until_rewritten():
        task = asyncio.create_task(views.files.run())
        await until_async(views.files.find_oldest_drop, accept=is_empty)
        task.cancel()
        await asyncio.wait([task])

    monkeypatch.setattr(files_module, "compact", fail_once)
    monkeypatch.setattr(files_module, "_CHECK_SECONDS", 0.02)
    views.run(run_until_rewritten())
    assert [record.exc_info[0] for record in caplog.records if record.levelno == logging.ERROR] == [KeyError]


UNSAFE = {
    "rocksdb.wal_ttl_seconds": "10800",
    "rocksdb.wal_size_limit_mb": "16384",
    "rocksdb.enable_blob_files": "yes",
    "rocksdb.sst_file_delete_rate_bytes_per_sec": "1000",
    "bgsave-cron": "0 3 * * *",
    "slowlog-dump-logfile-level": "info",
    "max-db-size": "10",
    "rocksdb.write_options.write_batch_max_bytes": "100000",
    "rocksdb.write_options.disable_wal": "yes",
    "lua-strict-key-accessing": "yes",
}


def test_unsafe_settings_are_rejected_with_advice_before_anything_is_stored(start):
    views = start(*(word for name, value in UNSAFE.items() for word in (f"--{name}", value)))
    for call in (views.store.read_checkpoint(0), views.store.apply(0, 0, [Put("a", {"t": TEXT})], at(1))):
        with pytest.raises(Unavailable) as refusal:
            views.run(call)
        for name, value in UNSAFE.items():
            assert f'set {name} to "{kvrocks.REQUIRED_SETTINGS[name][0]}" (with "{value}"' in str(refusal.value)
    assert not views.find(TEXT)


def test_a_cluster_a_numbered_database_and_a_namespace_are_refused(start):
    async def read(url):
        store = RedisStore(connect(url))
        try:
            await store.read_checkpoint(0)
        finally:
            await store.close()

    views = start("--cluster-enabled", "yes")
    assert views.server.ask("CLUSTERX", "SETNODEID", "a" * 40) == "+OK"
    nodes = f"{'a' * 40} 127.0.0.1 {views.server.port} master - 0-16383"
    views.run(views.corner.wire().ask(("CLUSTERX", "SETNODES", nodes, 1)))
    with pytest.raises(Unavailable, match='set cluster-enabled to "no"'):
        views.run(read(views.server.url))
    views = start("--repl-namespace-enabled", "yes")
    with pytest.raises(Unavailable, match="only one database"):
        views.run(read(views.server.url.removesuffix("0") + "3"))
    setup = ("CONFIG", "SET", "requirepass", "made-up"), ("NAMESPACE", "ADD", "ours", "token")
    views.run(views.corner.wire().ask(*setup))
    with pytest.raises(Unavailable, match="instead of a namespace token"):
        views.run(read(views.server.url.replace("//", "//:token@")))


def test_guarantee_7_erasure_stays_pending_after_a_change_to_unsafe_settings(start):
    views = start()
    views.write(Put("a", {"t": TEXT}))
    views.write(Drop("a"))
    views.server.command += ["--rocksdb.wal_ttl_seconds", "600"]
    views.server.restart()
    assert not views.run(views.files.step())
    assert "rocksdb.wal_ttl_seconds" in views.files.trouble
    assert views.run(views.files.find_oldest_drop()) == 1
    views.run(views.store.checkpoint(0))
    with pytest.raises(Unavailable, match="db/archive"):
        views.run(views.store.read_checkpoint(0))


@pytest.mark.parametrize("settings", [(), ("--rename-command", 'CLIENT ""')], ids=["default", "without CLIENT"])
def test_guarantee_5_restart_from_an_older_backup_is_detected(start, monkeypatch, settings):
    """Kvrocks has no run id, so the rollback must be detected even if the reader never saw the lost write."""
    monkeypatch.setattr(store_module, "_CATCH_UP_TIMEOUT_SECONDS", 0.01)
    views, asked = start(*settings), []
    data = views.server.folder / "data"

    async def find_end(partition):
        asked.append(partition)
        return views.offset

    async def read_at_once():
        return await asyncio.gather(*(reader.rows(0, ["a"]) for _ in range(8)))

    reader = RedisStore(connect(views.server.url), app=views.corner.app, find_end=find_end)
    views.write(Put("a", {"t": TEXT}))
    views.server.ask("BGSAVE")
    until((data / "backup").exists)
    views.server.restart()
    views.run(reader.rows(0, ["a"]))
    assert views.run(read_at_once()) == [[{"t": TEXT}]] * 8
    assert asked == [0], "a further connection is no new server"
    views.write(Drop("a"))
    views.server.kill()
    (data / "db").rename(data / "lost")
    (data / "backup").rename(data / "db")
    views.server.start()
    with pytest.raises(Unavailable, match="offset 2 is needed"):
        views.run(reader.rows(0, ["a"]))
    views.run(reader.close())


@pytest.mark.parametrize(
    ("start_seconds", "command_count", "is_same"),
    [(100, 50, True), (101, 51, True), (99, 51, True), (102, 51, False), (98, 51, False), (100, 49, False)],
)
def test_without_a_list_of_clients_another_start_time_or_a_lower_count_means_another_server(
    start_seconds, command_count, is_same
):
    earlier = _KvrocksRun(frozenset(), 100, 50)
    assert _KvrocksRun(frozenset(), start_seconds, command_count).continues(earlier) == is_same
    assert not _KvrocksRun(frozenset([b"id=1"]), start_seconds, command_count).continues(earlier)


def test_discarding_or_replacing_views_deletes_all_their_keys(start):
    """In Kvrocks, deleting the keys of a SCAN page makes the next page skip a key."""
    views = start()
    views.fill(2_200)
    views.run(views.store.discard(0))
    views.offset = 0
    views.write()
    assert [key.rpartition(":")[2] for key in views.run(views.corner.keys())] == ["at"]
    views.fill(2_200)

    async def replace():
        versions = views.corner.versions()
        await versions.make_live("2")
        return [count async for count in versions.drop("1", [0])]

    assert views.run(replace())[-1] == 2_203
    assert views.run(views.corner.keys("1")) == []


def test_storing_a_block_does_not_make_a_projector_repeat_its_batch(start):
    views = start()
    views.fill(3)
    checkpoint = views.run(views.store._versions.names(0)).checkpoint

    async def write_beside_a_keeper():
        async with views.corner.wire().link() as link:
            await link.ask(("WATCH", checkpoint))
            await views.store.put_block(0, "i", "words", Span(0, 2, 3), b"block")
            await views.store.rotate_block_queue(0)
            return await link.transaction([("PING",)])

    assert views.run(write_beside_a_keeper()) is not None
    assert views.run(views.store.blocks(0, "i", "words", limit=9)) == [(Span(0, 2, 3), b"block")]


def test_audit_reads_every_entry_of_a_large_index(start):
    views = start()
    views.fill(1_001)

    async def read_index():
        dump = RedisDump(connect(views.server.url), app=views.corner.app)
        try:
            return [index async for index in dump.indexes(0)]
        finally:
            await dump.close()

    (whole,) = views.run(read_index())
    assert (whole.size, whole.digest) == (1_001, digest_members((n, f"k{n}") for n in range(1_001)))
