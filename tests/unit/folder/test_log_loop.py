"""What the embedded server does to its file beside writing: written anew when that is due, never used when damaged."""

from __future__ import annotations

import asyncio
import sqlite3
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from mnemolog.domain.codec import Envelope
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.folder import housekeeping
from mnemolog.folder.log_loop import LogLoop
from mnemolog.process.clock import now
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.log import sqlite
from mnemolog.workers.log.sqlite import SqliteLog
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from tests.support import sample_commands
from tests.support.waiting import until

pytestmark = pytest.mark.unit
DAY = 86_400_000_000


class Server:
    """A core whose nights come when a test says so."""

    def __init__(self, path: Path) -> None:
        """Start it."""
        self.folder, self.night = FolderFiles(path), now() - DAY
        self.core = LogLoop(self.folder, Rules(), night=lambda _: self.night)
        self.core.start()
        self.said = 0

    def submit(self, command: Command) -> str:
        """Have a command accepted; return the id of what it is about."""
        self.said += 1
        slot = slot_of_command("acme", f"c{self.said}", command) or 0
        envelope = Envelope(f"c{self.said}", "acme", "client/x", slot, self.said.to_bytes(32, "big"), command)
        outcome = asyncio.run(self.core.commands.submit(envelope))
        assert isinstance(outcome.result, Accepted)
        return outcome.result.facts[0].subject

    def copies(self) -> bool:
        """Tell whether the file may hold copies of what was erased."""
        log = self.folder.log()
        try:
            return asyncio.run(log.copies())
        finally:
            asyncio.run(log.close())


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """Return a server that keeps house all the time."""
    monkeypatch.setattr(housekeeping, "_TIDY_SECONDS", 0.0)
    started = Server(tmp_path)
    yield started
    started.core.stop()


def test_guarantee_7_a_small_file_is_rewritten_soon_after_an_erasure(server: Server) -> None:
    """Nobody notices that, so nothing waits for the night."""
    until(lambda: not server.copies())
    server.submit(sample_commands.delete_memory(server.submit(sample_commands.add_memory("a secret"))))
    until(lambda: not server.copies())
    assert server.submit(sample_commands.add_memory("and it goes on"))


def test_guarantee_7_a_large_file_is_not_rewritten_until_the_night(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Writes wait meanwhile; what a night has missed, the next one does."""
    until(lambda: not server.copies())
    monkeypatch.setattr(sqlite, "_UNNOTICED_SECONDS", 0.0)  # any file is a large one
    server.submit(sample_commands.delete_memory(server.submit(sample_commands.add_memory("a secret"))))
    kept = server.core._housekeeping._tidied_at
    until(lambda: server.core._housekeeping._tidied_at > kept + 0.2)
    assert server.copies()
    server.night += DAY
    until(lambda: not server.copies())


def test_damage_found_by_a_reader_stops_the_server(server: Server) -> None:
    """The log is in the same file: it must not be written to any more, nor taken for a trouble that passes."""
    ended = threading.Event()
    server.core.on_failure = ended.set
    server.core.store.damage = sqlite3.DatabaseError("database disk image is malformed")
    assert ended.wait(30)
    assert isinstance(server.core.failed, Corrupt)
    assert "restore it from a backup" in str(server.core.failed)


def test_a_server_shuts_down_cleanly_on_a_full_disk(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """That is no damage, for which one would restore a backup. What it cannot save, the next start does."""

    def full(*_: object) -> None:
        raise sqlite3.OperationalError

    server.submit(sample_commands.add_memory("kept"))
    with monkeypatch.context() as disk:
        disk.setattr(SqliteSnapshot, "save", full)
        disk.setattr(SqliteLog, "restart_wal", full)
        server.core.stop()
    assert server.core.failed is None
    again = LogLoop(server.folder, Rules())
    again.start()
    again.stop()
    assert again.failed is None
