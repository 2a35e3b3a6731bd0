"""The views of an earlier release are rebuilt without a false alarm or any loss of data."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from mnemolog import Memory
from mnemolog.domain.values.errors import Corrupt
from mnemolog.projections.stores.sqlite_batch import checksum

pytestmark = pytest.mark.unit
TEXTS = ["I like tea.", "I play the cello."]
VECTORS = 'SELECT key, name, value FROM view_attachments LEFT JOIN view_rows ON id = "row" ORDER BY key, name'


def execute(folder, sql):
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database, database:
        database.create_function("checksum", 2, checksum)
        return database.execute(sql).fetchall()


def edit_conversation(folder, expression):
    change = f"fields = {expression}, checksum = checksum(key, {expression})"
    assert execute(folder, f"UPDATE view_rows SET {change} WHERE key LIKE '%/group/%' RETURNING key")  # noqa: S608 -- ours


def list_texts(folder):
    with Memory(folder) as memory:
        return [message.text for message in memory.conversation("monday", user="ann").messages()]


@pytest.fixture(scope="module")
def old_folder(tmp_path_factory):
    """Return a folder with the views of 0.6.0. Its first message is erased, so a rebuild renumbers the rows."""
    folder = tmp_path_factory.mktemp("old")
    with Memory(folder, model="hashing") as memory:
        chat = memory.conversation("monday", user="ann")
        first, *_ = (chat.add("user", text) for text in ("Wrong window.", *TEXTS))
        chat.delete_message(first.id)
        memory.wait_indexed(user="ann")

    edit_conversation(folder, "json_remove(fields, '$.next')")
    execute(folder, "UPDATE view_meta SET value = '9' WHERE name = 'version'")
    return folder


@pytest.fixture(autouse=True)
def _copy_folder(old_folder, data, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    shutil.copytree(old_folder, data, ignore=shutil.ignore_patterns("channel", "vectors"))


@pytest.mark.parametrize("forgery", ["json_remove(fields, '$.next')", "json_set(fields, '$.next', 7)"])
def test_an_old_format_row_verifies_but_a_tampered_one_does_not(run, data, forgery):
    assert run("audit", "verify").code == 0

    edit_conversation(data, forgery)

    verified = run("audit", "verify")
    assert (verified.code, "differs from the log in next" in verified.out) == (1, True)


def test_a_view_upgrade_keeps_message_vectors_except_those_of_erased_messages(run, data):
    vectors = execute(data, VECTORS)
    assert len({key for key, *_ in vectors}) == len(TEXTS)
    # Views that lag behind the log may still contain an erased message.
    execute(data, "INSERT INTO view_rows VALUES (99, 'local/message/erased', '{}', 0)")
    execute(data, "INSERT INTO view_attachments VALUES (99, 'vector', x'00')")

    assert run("audit", "verify").code == 0
    assert execute(data, VECTORS) == vectors


def test_views_that_contain_the_last_intact_copy_are_kept_for_repair(run, data, tmp_path):
    execute(data, "DELETE FROM commands")
    execute(data, "DELETE FROM facts WHERE instr(value, 'I like tea.')")

    with pytest.raises(Corrupt, match="mnemolog repair"):
        Memory(data)
    assert "the log is inconsistent" in run("audit", "verify").err

    assert "recovered from the views" in run("repair", str(tmp_path / "repaired")).out
    assert list_texts(tmp_path / "repaired") == TEXTS


def test_on_a_full_disk_the_old_views_are_read_and_the_log_is_verified(run, data, monkeypatch):
    monkeypatch.setattr("mnemolog.server.data_folder.has_room", lambda *_: False)

    assert list_texts(data) == TEXTS
    verified = run("audit", "verify")
    assert (verified.code, "verify a writable copy" in verified.out) == (0, True)
    assert verified.out.endswith("incomplete: the views and vectors were not compared; in the log, nothing differs\n")
    assert run("audit", "verify", "--strict").code == 1
