"""Users' decisions from an earlier release survive an upgrade, the erasure of their memories, and a restore."""

import sqlite3
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.golden.make_decisions import DECISIONS, FORGET, HOME, MODEL
from tests.support import models
from tests.support.careful_model import list_texts, say
from tests.support.files import find_files

pytestmark = pytest.mark.unit
FOLDER, RESTORED = Path("folder"), Path("restored")
FORMATS = {"f97b024b": 4, "3dc87f58": 5}
"""The format of each release's folder."""
DECIDED = {"forgets": "hidden", "retires": "outdated", "rewords": "outdated", "tags": "shown"}


@pytest.fixture(autouse=True, params=FORMATS)
def release(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with tarfile.open(DECISIONS / f"{request.param}.tar.xz") as archive:
        archive.extractall(filter="data")
    return request.param


def describe_address(memory, user):
    items = [item for item in memory.context("Do I live at Alder Row?", user=user).items if "Alder" in item.text]
    if not items:
        return "hidden"
    return "outdated" if all(item.outdated for item in items) else "shown"


def query(sql):
    with closing(sqlite3.connect(FOLDER / "mnemolog.db")) as database:
        return database.execute(sql).fetchone()[0]


def test_corrections_and_forget_requests_still_apply_after_their_memories_are_erased(run, release):
    assert query("PRAGMA user_version") == FORMATS[release]
    assert find_files(FOLDER, HOME.encode())

    with Memory(FOLDER) as memory:
        assert {user: describe_address(memory, user) for user in DECIDED} == DECIDED
        for user in DECIDED:
            for entry in (*memory.list(user=user, retired=True), *memory.list(user=user)):
                memory.delete(entry.id)
        assert {user: describe_address(memory, user) for user in DECIDED} == DECIDED

    assert query("PRAGMA user_version") > 4, "0.6.0 would ignore the verdicts"
    assert not find_files(FOLDER, HOME.encode(), FORGET.encode(), b"Birch")
    assert run("audit", "verify", where=FOLDER).code == 0


def test_a_forget_request_applies_to_a_memory_tagged_before_the_upgrade():
    with models.serving() as served, Memory(FOLDER, extract_url=served.url, extract_model="m") as memory:
        served.says = MODEL
        say(memory.for_user("tags"), "request", "Please forget my address.")
        assert describe_address(memory, "tags") == "hidden"


@pytest.mark.parametrize("fate", ["stored", "chat erased", "memory erased", "undone", "undone and erased"])
def test_a_request_to_forget_made_after_the_backup_applies_to_a_restore_unless_it_was_undone(run, fate):
    assert run("erasures", "list", "list.jsonl", where=FOLDER).code == 0
    with Memory(FOLDER) as memory:
        person = memory.for_user("forgets")
        if "undone" in fate:
            person.undo(conversation="request").apply()
        if fate == "memory erased":
            person.delete(person.list()[0].id)
        elif "erased" in fate:
            person.conversation("request").delete()
    assert run("erasures", "list", "list.jsonl", where=FOLDER).code == 0
    assert not [word for word in ("Alder", "forgets") if word in Path("list.jsonl").read_text()]

    restored = run("restore", "backup.tar", "--erasures", "list.jsonl", where=RESTORED)
    assert (restored.code, "warning" in restored.err) == (0, False)
    with Memory(RESTORED) as memory:
        found = describe_address(memory, "forgets"), list_texts(memory.for_user("forgets"))
    assert found == (("shown", [HOME]) if "undone" in fate else ("hidden", []))
    assert run("audit", "verify", where=RESTORED).code == 0


def test_an_old_erasure_list_does_not_override_a_forget_request_already_in_the_log(run):
    assert run("erasures", "list", "list.jsonl", where=FOLDER).code == 0
    with Memory(FOLDER) as memory:
        memory.restore(memory.list(user="forgets", retired=True)[0].id)

    assert run("erasures", "apply", "list.jsonl", where=FOLDER).code == 0
    with Memory(FOLDER) as memory:
        assert "I live at 12" in memory.context("Do I live at Alder Row?", user="forgets").text
