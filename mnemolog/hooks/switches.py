"""Decide when a hook does nothing: memory is off for the run or project, or the agent saves no transcript."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

from mnemolog.domain.values.errors import MnemologError
from mnemolog.settings.projects import find_switched_off

_ON, _OFF = ("", "on", "true", "yes", "1"), ("off", "false", "no", "0")


def is_switched_off(event: dict[str, Any]) -> bool:
    """Return whether the person has turned memory off.

    Raises MnemologError for an unknown value, so a misspelt "off" stores nothing either.
    """
    choice = os.environ.get("MNEMOLOG_HOOKS", "").strip().lower()
    if choice not in (*_ON, *_OFF):
        message = "MNEMOLOG_HOOKS must be on or off"
        raise MnemologError(message)
    # Claude Code may have left the folder in which it was started.
    folders = {event.get("cwd") or ".", os.environ.get("CLAUDE_PROJECT_DIR")}
    return choice in _OFF or any(find_switched_off(Path(folder)) for folder in folders if folder)


def is_unkept(event: dict[str, Any]) -> bool:
    """Tell whether the agent keeps no transcript of this run."""
    is_from_codex = {"model", "permission_mode", "transcript_path"} <= event.keys()
    if is_from_codex and event["transcript_path"] is None:
        return True
    # Claude Code names a transcript in any case. It sets this variable for what it starts, but does not document it.
    return os.environ.get("CLAUDE_CODE_STARTER_SAVES_NOTHING") == "1"
