"""Verification gives the same results when nearly all of its state is in temporary files."""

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
