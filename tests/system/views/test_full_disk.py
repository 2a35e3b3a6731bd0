"""On a small disk, Kvrocks stops additions while erasures still fit, and a full disk is reported clearly."""

import asyncio
import os
import re
import shutil
import subprocess

import pytest

from mnemolog.domain.values.errors import WriteRefused
from mnemolog.domain.values.view_ops import Drop, Put
from mnemolog.projections.redis_store import capacity as capacity_module
from mnemolog.projections.redis_store.capacity import StoreCapacity
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.files import RedisFiles
from mnemolog.projections.redis_store.link import Link
from mnemolog.projections.redis_store.store import RedisStore
from tests.support.files import find_files
from tests.support.redis_servers import KvrocksServer
from tests.support.store_story import at

pytestmark = pytest.mark.system
TEXT = "a-text-to-forget"


class Views:
    """A projector's clients for a Kvrocks server that stores its files on `disk`."""

    def __init__(self, disk, url):
        self.disk = disk
        self.capacity = StoreCapacity(connect(url), "mnemolog", 1, 90)
        self.files = RedisFiles(connect(url), lambda: 1, pause=0.001)
        self.store = RedisStore(connect(url), dropping=self.files.record_drop)
        self.offset = 0

    async def write(self, *ops):
        await self.store.apply(0, self.offset, ops, at(self.offset + 1))
        self.offset += 1

    async def add_row(self):
        await self.write(Put(f"row {self.offset}", {"text": os.urandom(100_000).hex()}))

    def leave_free(self, size):
        (self.disk / "other").write_bytes(bytes(shutil.disk_usage(self.disk).free - size))


@pytest.fixture
def run():
    with asyncio.Runner() as runner:
        yield runner.run


@pytest.fixture
def disk(tmp_path):
    command = ["mount", "-t", "tmpfs", "-o", "size=60m", "tmpfs", tmp_path]
    if not shutil.which("mount") or subprocess.run(command, capture_output=True, check=False).returncode:
        pytest.skip("a small disk cannot be mounted")
    yield tmp_path
    subprocess.run([shutil.which("umount"), tmp_path], check=True)


@pytest.fixture
def views(run, disk, monkeypatch):
    monkeypatch.setattr(capacity_module, "_CACHE_SECONDS", 0)
    monkeypatch.setattr(capacity_module, "_WAIT_SECONDS", 60)
    server = KvrocksServer("--dir", str(disk), "--rocksdb.write_buffer_size", "2", "--rocksdb.compression", "no")
    opened = Views(disk, server.url)
    yield opened
    for client in (opened.capacity, opened.files, opened.store):
        run(client.close())
    server.remove()


def test_guarantee_7_erased_data_is_removed_from_the_files_of_a_full_store(run, views):
    run(views.write(Put("secret", {"text": TEXT})))
    while not (reason := run(views.capacity.explain_full())):
        run(views.add_row())
    assert "leaves room for an erasure's compaction" in reason
    assert views.offset > 50
    assert find_files(views.disk, TEXT.encode())

    run(views.write(Drop("secret")))
    assert run(views.files.step()), views.files.trouble
    assert not find_files(views.disk, TEXT.encode())


def erase_without_room_for_a_compaction(run, views):
    run(views.write(Put("secret", {"text": TEXT})))
    for _ in range(60):
        run(views.add_row())
    run(views.write(Drop("row 1")))
    assert run(views.files.step())
    views.leave_free(6 << 20)
    run(views.write(Drop("secret")))


def test_a_compaction_that_does_not_fit_reports_the_lack_of_disk_space(run, views):
    erase_without_room_for_a_compaction(run, views)

    assert not run(views.files.step())
    # The projector renews its lease during the compaction, so its own write may be the first to run out of space.
    assert re.search(
        r"disk (has no room for a copy of its files|of the state store is full .*): enlarge", views.files.trouble
    )


def test_guarantee_7_erasure_stays_pending_if_a_compaction_fails_while_its_status_is_read(run, views, monkeypatch):
    """Kvrocks reads its error count before `is_compacting`, so one reply can show the end but not the failure."""
    erase_without_room_for_a_compaction(run, views)
    ask, read_info = Link.ask, Link.read_info
    old_counts = []

    async def ask_and_remember_errors(link, *commands):
        if commands == (("COMPACT",),):
            old_counts.append((await read_info(link, "rocksdb"))["num_background_errors"])
        return await ask(link, *commands)

    async def read_old_error_count(link, *sections):
        info = await read_info(link, *sections)
        if old_counts and info.get("is_compacting") == "no":
            info["num_background_errors"] = old_counts.pop()
        return info

    monkeypatch.setattr(Link, "ask", ask_and_remember_errors)
    monkeypatch.setattr(Link, "read_info", read_old_error_count)

    assert not run(views.files.step())
    assert find_files(views.disk, TEXT.encode())
    assert run(views.files.find_oldest_drop()) == 1


def test_a_full_disk_is_reported_as_a_full_disk(run, views):
    run(views.add_row())
    views.leave_free(0)

    async def fill():
        for _ in range(100):  # The write-ahead log has preallocated some space.
            await views.add_row()

    with pytest.raises(WriteRefused, match=r"the disk of the state store is full .*: enlarge its volume"):
        run(fill())
