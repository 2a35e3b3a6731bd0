"""Decide whether to skip a hook, because memory is disabled or the agent saves no transcript."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

from mnemolog.domain.values.errors import MnemologError
from mnemolog.settings.projects import find_switched_off

_ON, _OFF = ("", "on", "true", "yes", "1"), ("off", "false", "no", "0")


def is_switched_off(event: dict[str, Any]) -> bool:
    """Return whether the user has turned memory off.

    Raises MnemologError for an unknown value, so that a misspelt "off" does not store anything.
    """
    choice = os.environ.get("MNEMOLOG_HOOKS", "").strip().lower()
    if choice not in (*_ON, *_OFF):
        message = "MNEMOLOG_HOOKS must be on or off"
        raise MnemologError(message)
    # Check the project folder too, because Claude Code may have changed its working directory.
    folders = {event.get("cwd") or ".", os.environ.get("CLAUDE_PROJECT_DIR")}
    return choice in _OFF or any(find_switched_off(Path(folder)) for folder in folders if folder)


def is_unkept(event: dict[str, Any]) -> bool:
    """Return whether the agent keeps no transcript of this run."""
    is_from_codex = {"model", "permission_mode", "transcript_path"} <= event.keys()
    if is_from_codex and event["transcript_path"] is None:
        return True
    # Claude Code always gives a transcript path, but sets this undocumented variable for its subprocesses.
    return os.environ.get("CLAUDE_CODE_STARTER_SAVES_NOTHING") == "1"
