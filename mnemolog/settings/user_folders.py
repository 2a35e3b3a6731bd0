"""Locate a user's config and state folders. Every hook needs both, so on Linux this avoids importing platformdirs."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Literal

_LINUX_DEFAULTS = {"config": ".config", "state": ".local/state"}


def locate_user_folder(kind: Literal["config", "state"]) -> Path:
    """Return mnemolog's config or state folder, matching the location that platformdirs uses."""
    if sys.platform == "linux":
        if (base := Path(os.environ.get(f"XDG_{kind.upper()}_HOME", ""))).is_absolute():
            return base / "mnemolog"
        if (home := Path(os.environ.get("HOME", ""))).is_absolute():
            return home / _LINUX_DEFAULTS[kind] / "mnemolog"
    from platformdirs import user_config_path, user_state_path

    return (user_config_path if kind == "config" else user_state_path)("mnemolog", appauthor=False)
