"""`mnemolog keys renew` replaces the only copy of a private key."""

import json
import os
from types import SimpleNamespace

import pytest

from mnemolog.cli import keys

pytestmark = pytest.mark.unit


def test_the_new_file_is_on_disk_before_it_replaces_the_old_one(run, tmp_path, monkeypatch):
    file = tmp_path / "key.json"
    file.write_text("old")
    key = SimpleNamespace(id="k", url="http://127.0.0.1:1", document={})
    monkeypatch.setattr(keys.KeyFile, "read", lambda _: key)
    monkeypatch.setattr(keys.KeyFile, "__init__", lambda *_: None)
    monkeypatch.setattr(keys, "Signer", lambda _: None)
    monkeypatch.setattr(keys, "renewed", lambda *_: json.dumps({"ends": "later"}))
    flushes = []
    monkeypatch.setattr(os, "fsync", lambda fd: flushes.append((os.fstat(fd).st_ino, file.read_text() == "old")))
    assert run("keys", "renew", str(file)).code == 0
    assert flushes == [(file.stat().st_ino, True), (tmp_path.stat().st_ino, False)]
