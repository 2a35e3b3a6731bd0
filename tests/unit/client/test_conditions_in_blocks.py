"""Erasures and undo reversals update the metadata and undo state that searches cache in a folder."""

import sqlite3
from contextlib import closing

import pytest

from mnemolog import Memory
from tests.support.files import find_files

pytestmark = pytest.mark.unit
SECRET = "zq-7731-secret"


def recall(memory, **options):
    return [item.text for item in memory.context("invoice", user="ann", threshold=0, **options).items]


def count_blocks_with_secret(folder):
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        return sum(SECRET.encode() in value for (value,) in database.execute("SELECT value FROM view_blocks"))


def test_guarantee_7_erasing_a_message_removes_its_metadata_from_the_search_blocks(tmp_path):
    with Memory(tmp_path, model="hashing") as memory:
        chat = memory.conversation("chat", user="ann")
        message = chat.add("user", "the secret invoice", metadata={"case": SECRET})
        chat.add_many([{"role": "user", "text": f"invoice {number}"} for number in range(100)])
        chat.add("user", "the newest")
        assert recall(memory, where={"case": SECRET}) == ["the secret invoice"]
    assert count_blocks_with_secret(tmp_path) == 1
    with Memory(tmp_path, model="hashing") as memory:
        assert recall(memory, where={"case": SECRET}) == ["the secret invoice"]
        memory.conversation("chat", user="ann").delete_message(message.id)
        assert recall(memory, where={"case": SECRET}) == []
    assert not find_files(tmp_path, SECRET.encode())


def test_a_large_undo_can_be_reversed_and_reapplied_between_searches():
    with Memory(":memory:", model="hashing") as memory:
        memory.conversation("bad", user="ann").add_many([{"role": "user", "text": f"invoice {n}"} for n in range(100)])
        memory.wait_indexed(user="ann")
        before = recall(memory)
        assert before
        for _ in range(2):
            undo = memory.undo(conversation="bad", user="ann").apply()
            assert recall(memory) == recall(memory) == []
            memory.undo(of=undo.id).apply()
            assert recall(memory) == before
