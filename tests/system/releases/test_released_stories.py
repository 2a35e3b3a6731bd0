"""Data written by earlier releases still reads the same and verifies."""

import json
import os
import subprocess
import sys

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from tests.support.system import play_laws
from tests.support.system.reading import LAST_RELEASE, unpack_release

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
ERASING_PROGRAM = """
import sys
from mnemolog import Memory

with Memory(sys.argv[1]) as memory:
    for name in sys.argv[2:]:
        chat = memory.conversation(name, user="ann")
        chat.add("user", "Hello")
        chat.delete_message(chat.add("user", "Wrong window, sorry.").id)
"""


@pytest.fixture(autouse=True)
def _use_hashing(monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


def run_python(source, *arguments):
    subprocess.run([sys.executable, "-P", *arguments], env=os.environ | {"PYTHONPATH": str(source)}, check=True)


def drop_new_fields(read, released):
    """Return what was read today, without the fields that the release did not export yet."""
    if isinstance(read, list):
        return [drop_new_fields(*pair) for pair in zip(read, released, strict=True)]
    if isinstance(read, dict):
        return {name: drop_new_fields(read[name], value) for name, value in released.items()}
    return read


@pytest.mark.parametrize("commit", [LAST_RELEASE, "f97b024b"])
def test_the_stories_stored_by_old_releases_read_back_unchanged_and_verify(commit, tmp_path):
    source = unpack_release(commit, tmp_path / "release")
    if commit == "f97b024b":  # 0.6.0 predates the laws, so it runs those of 0.7.0.
        commit = "3dc87f58"
    unpack_release(commit, source, ["tests/support"])
    run_python(source, play_laws.__file__, tmp_path)

    readings = {path.with_suffix(""): json.loads(path.read_text()) for path in sorted(tmp_path.glob("*.json"))}
    assert sum(map(len, readings.values())) > 30, "each story has a user"
    for folder, released in readings.items():
        with Memory(folder) as memory:
            users = play_laws.read_users(memory)
        assert users.keys() == released.keys()
        assert drop_new_fields(users, released) == released
        assert main(["audit", "verify", "--data", str(folder)]) == 0


@pytest.mark.parametrize("commit", ["f97b024b", "049be9c5", "98a79b85", "a7fbf969", "38f171e3"])
def test_views_that_0_7_0_has_continued_verify(commit, tmp_path):
    """0.7.0 folded erased messages differently from 0.2.0 to 0.6.0, without changing the view version."""
    data = tmp_path / "data"
    run_python(unpack_release(commit, tmp_path / "first"), "-c", ERASING_PROGRAM, data, "before", "both")
    run_python(unpack_release("3dc87f58", tmp_path / "second"), "-c", ERASING_PROGRAM, data, "both", "after")

    assert main(["audit", "verify", "--data", str(data)]) == 0
    with Memory(data) as memory:
        assert [message.text for message in memory.conversation("both", user="ann").messages()] == ["Hello"] * 2
