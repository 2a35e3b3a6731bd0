"""The settings that a hook saves give the next hook the same configuration, and contain no API key."""

import json
import os

import pytest

from mnemolog.hooks.own_settings import apply_own_settings
from mnemolog.settings.kept import keep_settings, read_kept

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("url", ["http://127.0.0.1:8799/v1", "http://127.0.0.1:8799/v1?key=wombat"])
def test_saved_settings_are_reused_by_the_next_hook(tmp_path, monkeypatch, url):
    variables = {"EXTRACT_URL": url, "EXTRACT_MODEL": "a", "EXTRACT_KEY": "wombat", "GRACE_DAYS": "365"}
    monkeypatch.setattr(os, "environ", {f"MNEMOLOG_{name}": value for name, value in variables.items()})
    (tmp_path / "channel").mkdir()
    first = apply_own_settings(tmp_path)
    assert json.loads(first.program)["extract_key"] == "wombat"
    assert apply_own_settings(tmp_path) == first
    assert not [path for path in tmp_path.rglob("*.json") if b"wombat" in path.read_bytes()]

    keep_settings(tmp_path, {"grace_days": 7})
    assert apply_own_settings(tmp_path) == first
    assert read_kept(tmp_path)["grace_days"].value == 365
