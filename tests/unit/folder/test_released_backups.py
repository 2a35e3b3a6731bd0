"""Folders, backups and erasure lists from every release can be opened and restored completely."""

from __future__ import annotations

import json
import sqlite3
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.golden.make_backup import BACKUPS
from tests.support.command_line import Run
from tests.support.files import find_files

pytestmark = pytest.mark.unit
FOLDER, RESTORED = Path("folder"), Path("restored")
RELEASES = [
    "fd3f048",
    "f761e94",
    "e4da470",
    "38f171e3",
    "a7fbf969",
    "98a79b85",
    "049be9c5",
    "f97b024b",
    "3dc87f58",
    "dd67c91a",
    "5c20a730",
    "e61095e3",
    "d5fd0ebc",
    "c2a0942d",
    "187f241c",
]


@pytest.fixture(autouse=True, params=RELEASES)
def release(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with tarfile.open(BACKUPS / f"{request.param}.tar.xz") as archive:
        archive.extractall(filter="data")
    return request.param


def check_folder(run: Run, folder: Path, memories: list[str]) -> None:
    with Memory(folder, tenant="acme") as memory:
        assert [person.user for person in memory.people()] == ["bob"]
        assert [entry.text for entry in memory.list(user="bob")] == memories
        assert [hit.text for hit in memory.search_messages("tea", user="bob")] == ["I like tea."]
    assert find_files(folder, b"Bob's space")
    assert not find_files(folder, b"asthma", b"a typo", b"a secret")
    assert not json.loads(run("clients", "list", "--json", where=folder).out)
    verified = run("audit", "verify", where=folder)
    assert verified.code == 0, verified


def test_a_backup_from_an_earlier_release_is_restored_with_its_erasure_list(run: Run, release: str) -> None:
    """A list from before 0.2.0 does not identify its log, so the restore warns about what it may lack."""
    assert b"asthma" in Path("backup.tar").read_bytes()
    restored = run("restore", "backup.tar", "--erasures", "erasures.jsonl", where=RESTORED)
    assert restored.code == 0, restored
    assert ("does not include later legal holds" in restored.err) == (release in {"fd3f048", "f761e94", "e4da470"})
    check_folder(run, RESTORED, ["Bob likes tea."])


def test_a_folder_from_an_earlier_release_opens_and_its_new_erasure_list_fits_its_old_backup(run: Run) -> None:
    """The new erasure list may overwrite the old one, because both belong to the same log."""
    check_folder(run, FOLDER, ["Bob likes tea.", "Bob came later."])
    assert run("clients", "create", "--tenant", "acme", where=Path("other")).code == 0
    assert "another log" in run("erasures", "list", "erasures.jsonl", where=Path("other")).err
    assert run("people", "hold", "bob", "--tenant", "acme", where=FOLDER).code == 0
    assert run("erasures", "list", "erasures.jsonl", where=FOLDER).code == 0
    restored = run("restore", "backup.tar", "--erasures", "erasures.jsonl", where=RESTORED)
    assert restored.code == 0
    assert "warning" not in restored.err
    check_folder(run, RESTORED, ["Bob likes tea."])
    assert "legal hold" in run("people", "erase", "bob", "--tenant", "acme", where=RESTORED).err


def test_a_folder_from_an_earlier_release_is_repaired_from_its_views(run: Run) -> None:
    """Rows from the first release have no checksum and do not record a conversation's stream."""
    with closing(sqlite3.connect(FOLDER / "mnemolog.db")) as database, database:
        database.execute("DELETE FROM commands")
        database.execute("DELETE FROM facts WHERE instr(value, ' tea.') OR instr(value, 's space')")
    repaired = run("repair", "repaired", where=FOLDER)
    assert repaired.out.count("recovered from the views") == 3, repaired
    check_folder(run, Path("repaired"), ["Bob likes tea.", "Bob came later."])
