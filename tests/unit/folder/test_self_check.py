"""A running server detects edits to its files in the background, using a limited share of the CPU."""

from __future__ import annotations

import asyncio
import random
import shutil
import sqlite3
import threading
import time
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest

from mnemolog.domain.codec import Envelope
from mnemolog.domain.ports.audit import Integrity
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.folder.log_loop import LogLoop
from mnemolog.folder.self_check import SelfCheck
from mnemolog.process.clock import now
from mnemolog.projections.projector import Projector
from mnemolog.projections.stores.sqlite import SqliteStore, is_distrusted
from mnemolog.projections.stores.sqlite_dump import SqliteDump
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.log.sqlite.log import SqliteLog, connect
from tests.support import sample_commands
from tests.support.audit import scenes, tampering

pytestmark = pytest.mark.unit
NOW = 7
FOUND = (*tampering.OF_THE_VIEWS, tampering.flip_value, tampering.flip_header, tampering.swap_facts)


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Provide a database with a few hundred facts, including erasures."""
    path = tmp_path_factory.mktemp("scene") / "mnemolog.db"
    scenes.make(path, 3, 300)
    return path


async def integrity(path: Path, *, share: float = 1e9) -> Integrity:
    """Run one round of the check on a database."""
    store = SqliteStore(lambda: connect(path, durable=False))
    check = SelfCheck(
        lambda: connect(path, durable=False), store, path.with_name("last-whole"), lambda: NOW, share=share
    )
    try:
        await check.round()
        return await check.integrity()
    finally:
        await store.close()


@pytest.mark.parametrize("seed", range(3, 6))
def test_a_log_with_erasures_passes_the_self_check(tmp_path: Path, seed: int) -> None:
    path = tmp_path / "mnemolog.db"
    scenes.make(path, seed, 150)
    found = asyncio.run(integrity(path))
    assert (found.whole, found.views, found.facts) == (NOW, 0, 0)
    assert (tmp_path / "last-whole").read_text().startswith("1970-01-01T00:00:00.000007")


@pytest.mark.parametrize("change", FOUND)
def test_the_self_check_detects_a_modified_database(scene: Path, tmp_path: Path, change: tampering.Change) -> None:
    for number in range(4):
        path = tmp_path / f"{number}" / "mnemolog.db"
        path.parent.mkdir()
        shutil.copy(scene, path)
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            what = change(database, random.Random(number))
        found = asyncio.run(integrity(path))
        assert found.whole is None, what
        assert found.facts if change not in tampering.OF_THE_VIEWS else found.views, what


def test_an_edited_row_is_refused_and_rebuilt_at_the_next_start(scene: Path, tmp_path: Path) -> None:
    path = tmp_path / "mnemolog.db"
    shutil.copy(scene, path)

    def opened() -> sqlite3.Connection:
        return connect(path, durable=False)

    async def story() -> None:
        database, store = opened(), SqliteStore(opened)
        before = [row async for row in SqliteDump(database).rows(0)]
        key, other = [row.key for row in before if "/memory/" in row.key and "/hidden/" not in row.key][:2]
        database.execute(
            'UPDATE view_rows SET fields = replace(fields, \'"content":"\', \'"content":"not \') WHERE key = ?', (key,)
        )
        with pytest.raises(Unavailable, match=key):
            await store.rows(0, [key])
        assert (await store.rows(0, [other]))[0]
        (index,) = database.execute(
            'SELECT i.name FROM view_indexes i JOIN view_places p ON p."index" = i.id '
            'JOIN view_rows r ON r.id = p."row" WHERE r.key = ? LIMIT 1',
            (key,),
        ).fetchone()
        with pytest.raises(Unavailable, match=key):
            await store.page(0, index)
        assert store.altered == {key}
        await store.close()

        assert is_distrusted(database)
        log, store = SqliteLog(path, lambda: 0), SqliteStore(opened, replacing=True)
        projector = Projector(log, store)
        while await projector.step():
            pass
        store.commit_replacement()
        assert sorted([row async for row in SqliteDump(database).rows(0)]) == sorted(before)
        await store.close()
        await log.close()
        database.close()
        assert (await integrity(path)).whole == NOW

    asyncio.run(story())


def test_the_self_check_stays_within_its_cpu_share(scene: Path, tmp_path: Path) -> None:
    path = tmp_path / "mnemolog.db"
    shutil.copy(scene, path)
    wall, worked = time.monotonic(), time.thread_time()
    asyncio.run(integrity(path, share=0.05))
    wall, worked = time.monotonic() - wall, time.thread_time() - worked
    assert worked < 0.15 * wall


def test_concurrent_writes_are_not_reported_as_differences(tmp_path: Path) -> None:
    folder = FolderFiles(tmp_path)
    core = LogLoop(folder, Rules())
    core.start()
    check = SelfCheck(folder.connection, core.store, tmp_path / "last-whole", now, share=1e9)
    ended, said, rounds = threading.Event(), count(1), list[Integrity]()

    def look() -> None:
        while not ended.is_set():
            asyncio.run(check.round())
            rounds.append(asyncio.run(check.integrity()))

    async def submit(command: Command) -> str:
        number = next(said)
        slot = slot_of_command("acme", f"c{number}", command) or 0
        secret = number.to_bytes(32, "big")
        outcome = await core.commands.submit(Envelope(f"c{number}", "acme", "client/x", slot, secret, command))
        assert isinstance(outcome.result, Accepted)
        return outcome.result.facts[0].subject

    async def write() -> None:
        for _ in range(15):
            made = await asyncio.gather(*(submit(sample_commands.add_memory(f"text {n}")) for n in range(10)))
            await asyncio.gather(*(submit(sample_commands.add_message(f"word {n}")) for n in range(5)))
            await asyncio.gather(*(submit(sample_commands.update_memory(one, content="changed")) for one in made[::2]))
            await asyncio.gather(*(submit(sample_commands.delete_memory(one)) for one in made[::3]))

    looking = threading.Thread(target=look)
    looking.start()
    try:
        asyncio.run(write())
    finally:
        ended.set()
        looking.join()
        core.stop()
    assert len(rounds) > 1
    assert {(one.views, one.facts) for one in rounds} == {(0, 0)}
