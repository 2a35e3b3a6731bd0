"""The fast lookup of user folders must match platformdirs, which earlier releases used."""

import pytest
from platformdirs import user_config_path, user_state_path

from mnemolog.settings.user_folders import locate_user_folder

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("base", ["", "/elsewhere"])
@pytest.mark.parametrize(("kind", "locate"), [("config", user_config_path), ("state", user_state_path)])
def test_user_folders_match_platformdirs(monkeypatch, tmp_path, kind, locate, base):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv(f"XDG_{kind.upper()}_HOME", base)
    assert locate_user_folder(kind) == locate("mnemolog", appauthor=False)
