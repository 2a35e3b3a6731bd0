"""The embedded server rewrites its file when that is due, and stops using a damaged file."""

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
from mnemolog.workers.log.sqlite import log as sqlite
from mnemolog.workers.log.sqlite.log import SqliteLog
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from tests.support import sample_commands
from tests.support.waiting import until

pytestmark = pytest.mark.unit
DAY = 86_400_000_000


class Server:
    """A server core whose nightly maintenance is triggered by the test."""

    def __init__(self, path: Path) -> None:
        self.folder, self.night = FolderFiles(path), now() - DAY
        self.core = LogLoop(self.folder, Rules(), night=lambda _: self.night)
        self.core.start()
        self.said = 0

    def submit(self, command: Command) -> str:
        """Submit a command, assert that it is accepted, and return its subject."""
        self.said += 1
        slot = slot_of_command("acme", f"c{self.said}", command) or 0
        envelope = Envelope(f"c{self.said}", "acme", "client/x", slot, self.said.to_bytes(32, "big"), command)
        outcome = asyncio.run(self.core.commands.submit(envelope))
        assert isinstance(outcome.result, Accepted)
        return outcome.result.facts[0].subject

    def copies(self) -> bool:
        """Return whether the file may contain copies of erased data."""
        log = self.folder.log()
        try:
            return asyncio.run(log.copies())
        finally:
            asyncio.run(log.close())


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """Return a server that runs its housekeeping continuously."""
    monkeypatch.setattr(housekeeping, "_TIDY_SECONDS", 0.0)
    started = Server(tmp_path)
    yield started
    started.core.stop()


def test_guarantee_7_a_small_file_is_rewritten_soon_after_an_erasure(server: Server) -> None:
    """Rewriting a small file is quick, so it need not wait for nightly maintenance."""
    until(lambda: not server.copies())
    server.submit(sample_commands.delete_memory(server.submit(sample_commands.add_memory("a secret"))))
    until(lambda: not server.copies())
    assert server.submit(sample_commands.add_memory("and it goes on"))


def test_guarantee_7_a_large_file_is_rewritten_only_during_nightly_maintenance(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A rewrite blocks writes, so it runs at night. A missed rewrite runs the following night."""
    until(lambda: not server.copies())
    monkeypatch.setattr(sqlite, "_UNNOTICED_SECONDS", 0.0)  # treat every file as large
    server.submit(sample_commands.delete_memory(server.submit(sample_commands.add_memory("a secret"))))
    kept = server.core._housekeeping._tidied_at
    until(lambda: server.core._housekeeping._tidied_at > kept + 0.2)
    assert server.copies()
    server.night += DAY
    until(lambda: not server.copies())


def test_damage_found_by_a_reader_stops_the_server(server: Server) -> None:
    """The log is in the same file, so writing must stop. The error must not be treated as temporary."""
    ended = threading.Event()
    server.core.on_failure = ended.set
    server.core.store.damage = sqlite3.DatabaseError("database disk image is malformed")
    assert ended.wait(30)
    assert isinstance(server.core.failed, Corrupt)
    assert "restore it from a backup" in str(server.core.failed)


def test_a_server_shuts_down_cleanly_on_a_full_disk(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """A full disk must not be reported as damage. The next start saves what the shutdown could not."""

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
