"""The database is rewritten when that is least disruptive, and no write fails because of it."""

import asyncio
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

import httpx
import pytest

from mnemolog import Memory
from mnemolog.domain.events import cloud_event
from mnemolog.folder import housekeeping, log_loop
from mnemolog.folder.write_timeout import WriteTimeout
from mnemolog.server import receipts
from mnemolog.workers.log.sqlite import scrub as sqlite_scrub
from tests.support.erasure.judge import search_files
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit
SECRET = "xylophone"
GUEST = """
import sys
from mnemolog import Memory
with Memory(sys.argv[1]) as memory:
    memory.forget(user="ann")
"""
LARGE_HOLDER = """
import sys
from mnemolog import Memory
from mnemolog.workers.log.sqlite import scrub as sqlite_scrub
sqlite_scrub._BYTES_A_SECOND = 1
memory = Memory(sys.argv[1])
print(flush=True)
sys.stdin.read()
"""
WRITE_WAIT_SECONDS = 2.0


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path / "memory") as memory:
        memory.add(f"plays the {SECRET}", user="ann")
    return tmp_path / "memory"


@pytest.fixture
def rewrites(monkeypatch):
    """Return a list that grows with each rewrite in this process."""
    done, rewrite = [], sqlite_scrub.rewrite

    def count_rewrite(database):
        rewrite(database)
        done.append(database)

    monkeypatch.setattr(sqlite_scrub, "rewrite", count_rewrite)
    return done


def test_guarantee_7_a_large_folder_is_rewritten_only_when_its_owning_process_closes_it(folder, rewrites, monkeypatch):
    monkeypatch.setattr(sqlite_scrub, "_BYTES_A_SECOND", 1)
    with Memory(folder) as memory:
        guest = subprocess.run([sys.executable, "-c", GUEST, folder], capture_output=True, text=True, check=True)
        assert "at night, or when it is closed" in guest.stderr
        assert memory.list(user="ann") == []
        assert rewrites == []

    assert len(rewrites) == 1
    assert search_files(folder, [SECRET.encode()]) == {}


def test_a_search_does_not_wait_for_the_write_lock_to_store_its_cache(folder):
    """A rewrite holds the write lock throughout. The search covers enough new messages to create a cache block."""
    with Memory(folder) as memory, ThreadPoolExecutor(1) as pool:
        notes = [{"role": "user", "text": f"Note {number} is about tea."} for number in range(150)]
        memory.conversation("notes", user="bob").add_many(notes)
        memory.context("tea", user="nobody")
        with closing(sqlite3.connect(folder / "mnemolog.db", isolation_level=None, timeout=30)) as rewrite:
            rewrite.execute("BEGIN IMMEDIATE")
            assert pool.submit(memory.context, "tea", user="bob").result(timeout=25).items


def test_the_last_program_closes_a_large_folder_without_a_warning(folder, rewrites, monkeypatch, caplog):
    monkeypatch.setattr(sqlite_scrub, "_BYTES_A_SECOND", 1)
    with Memory(folder) as memory:
        memory.forget(user="ann")

    assert (len(rewrites), caplog.text) == (1, "")


def test_guarantee_7_the_next_program_finishes_a_rewrite_postponed_by_a_killed_process(folder, rewrites):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", LARGE_HOLDER, folder], **pipes) as holder:
        try:
            assert holder.stdout.readline()
            with Memory(folder) as memory:
                receipt = memory.forget(user="ann", receipt=True).receipt
        finally:
            holder.kill()
    assert receipt["left"]["files"]

    Memory(folder).close()

    assert rewrites
    assert search_files(folder, [SECRET.encode()]) == {}


def test_a_receipt_for_a_large_folder_waits_until_the_eraser_has_finished(folder, monkeypatch):
    monkeypatch.setattr(sqlite_scrub, "_BYTES_A_SECOND", 1)
    monkeypatch.setattr(receipts, "_CATCH_UP_TIMEOUT_SECONDS", 60)
    # Each slow round erases one fact. The last erases the owner's name, after its rows have left the views.
    monkeypatch.setattr(log_loop, "BESIDE", 1)
    monkeypatch.setattr(log_loop, "_ERASING_WAIT_SECONDS", 0.6)

    with Memory(folder) as memory:
        memory.conversation("music", user="ann").add("user", "I play every day.")
        left = memory.forget(user="ann", receipt=True).receipt["left"]

    assert [place for place, amount in left.items() if amount] == ["files"]


def hold_rewrites(monkeypatch):
    """Return two events: a rewrite sets the first, and then waits for the second."""
    begun, may_end, rewrite = threading.Event(), threading.Event(), sqlite_scrub.rewrite

    def rewrite_slowly(database):
        begun.set()
        assert may_end.wait(60)
        rewrite(database)

    monkeypatch.setattr(sqlite_scrub, "rewrite", rewrite_slowly)
    return begun, may_end


@pytest.mark.parametrize("occasion", ["night", "receipt"])
def test_a_write_waits_for_a_rewrite_that_outlasts_its_timeout(folder, occasion, monkeypatch):
    monkeypatch.setattr(log_loop, "WriteTimeout", lambda _: WriteTimeout(WRITE_WAIT_SECONDS))
    with Memory(folder) as memory, Memory(folder, patience=0) as writer, ThreadPoolExecutor() as threads:
        writer.add("Coffee.", user="bob")
        begun, may_end = hold_rewrites(monkeypatch)
        if occasion == "night":
            monkeypatch.setattr(housekeeping, "_TIDY_SECONDS", 0)
        erasing = threads.submit(memory.forget, user="ann", receipt=occasion == "receipt")
        assert begun.wait(60)

        writing = threads.submit(writer.add, "Tea.", user="bob")
        wait([writing], WRITE_WAIT_SECONDS + 0.5)
        was_waiting = not writing.done()
        may_end.set()

        assert was_waiting
        assert writing.result().text == "Tea."
        erasing.result()


def test_a_published_command_waits_for_a_rewrite_that_outlasts_its_timeout(folder, monkeypatch):
    owner = {"agent": "assistant", "invoker": "bob"}
    event = cloud_event.encode_event("tea", "memory.add-memory.v1", owner, [{"content": "Tea."}], source="agent")
    headers = {"content-type": cloud_event.STRUCTURED}
    with (
        serve_folder(folder, write_wait=WRITE_WAIT_SECONDS) as url,
        Memory(url) as memory,
        ThreadPoolExecutor() as threads,
    ):
        begun, may_end = hold_rewrites(monkeypatch)
        erasing = threads.submit(memory.forget, user="ann", receipt=True)
        assert begun.wait(60)

        publishing = threads.submit(httpx.post, f"{url}/commands", content=event, headers=headers, timeout=60)
        wait([publishing], WRITE_WAIT_SECONDS + 0.5)
        may_end.set()

        assert publishing.result().status_code == 202
        erasing.result()


def test_a_write_still_times_out_after_a_rewrite():
    timeout = WriteTimeout(0.05)

    async def wait_for_ever():
        async with timeout.enforce():
            with timeout.suspend():
                await asyncio.sleep(0.1)
            survived.append(True)
            await asyncio.Event().wait()

    survived = []
    with pytest.raises(TimeoutError):
        asyncio.run(wait_for_ever())
    assert survived
