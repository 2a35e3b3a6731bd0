"""Verification gives the same results when nearly all of its state is in temporary files."""

import pickle
import random
import sqlite3
from contextlib import closing

import pytest

from mnemolog.audit.verification import spilling
from tests.support.audit import scenes

pytestmark = pytest.mark.unit


def test_spilling_to_disk_does_not_change_the_differences_found(tmp_path, monkeypatch):
    path = tmp_path / "log.db"
    scenes.make(path, 5, 80)
    whole, folded = scenes.verify(path)
    monkeypatch.setattr(spilling, "IN_MEMORY", 2)
    result, spilled = scenes.verify(path)
    assert (result, result.found.count, dict(spilled.rows)) == (whole, 0, dict(folded.rows))
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        (key,) = database.execute("SELECT max(key) FROM view_rows").fetchone()
        database.execute("DELETE FROM view_rows WHERE key = ?", (key,))
        database.execute("DELETE FROM view_offsets")
    found = scenes.verify(path)[0].found.said
    assert f"row {key} is missing" in found
    assert any("lacks facts" in text for text in found)


def test_a_spilling_dict_behaves_like_a_dict(monkeypatch):
    monkeypatch.setattr(spilling, "IN_MEMORY", 3)
    monkeypatch.setattr(spilling, "_BUCKETS", 16)
    dice, spilled, plain = random.Random(1), spilling.SpillingDict(), {}
    for step in range(500):
        key = str(dice.randrange(30))
        assert (spilled.get(key, "absent"), key in spilled) == (plain.get(key, "absent"), key in plain)
        if dice.random() < 0.3:
            assert spilled.pop(key, "absent") == plain.pop(key, "absent")
        else:
            spilled[key] = plain[key] = dice.choice([None, step])
        if step % 50 == 0:
            assert (dict(spilled.items()), len(spilled)) == (plain, len(plain))


@pytest.mark.parametrize("size", [0, 2, 8])
def test_a_dict_can_be_sent_to_another_process_even_after_spilling(size, monkeypatch):
    monkeypatch.setattr(spilling, "IN_MEMORY", 3)
    entries, sent = {f"key-{number}": (number, "text") for number in range(size)}, spilling.SpillingDict()
    sent.update(entries)
    received = pickle.loads(pickle.dumps(sent))  # noqa: S301 -- our own bytes
    assert dict(received.items()) == entries
    assert len(received._recent) <= 3
