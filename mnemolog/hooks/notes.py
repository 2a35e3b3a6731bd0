"""What a hook leaves for the next one of its conversation: names, ids and versions, but no text."""

from __future__ import annotations

import hashlib
import json
import os
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from platformdirs import user_state_path

_KEPT_SECONDS = 30 * 86_400
_MOST_GIVEN = 1_000
_MOST_IN_VIEW = 1_000


class Notes:
    """The notes of one conversation. Without them a context repeats itself, but nothing is lost."""

    def __init__(self, memory: Path | str, session: str) -> None:
        """Read the notes, or begin new ones."""
        name = hashlib.sha256(json.dumps([str(memory), session]).encode()).hexdigest()[:32]
        self._path = user_state_path("mnemolog", appauthor=False) / "hooks" / name
        saved: dict[str, Any] = {}
        with suppress(OSError, ValueError, TypeError):
            saved.update(json.loads(self._path.read_bytes()))
        self.agent: str | None = saved.get("agent")
        """The project in which the conversation has begun. The agent may change its working folder later."""
        self.question: str | None = saved.get("question")
        """The id of the last prompt, if that is known to be stored."""
        self.given: list[dict[str, Any]] = saved.get("given", [])
        """What the agent has in its history of all that it was given, oldest first."""
        self.erased: list[str] = saved.get("erased", [])
        """The ids among these whose erasure has already withdrawn an answer."""
        self.in_view: int = saved.get("in_view", _MOST_IN_VIEW)
        """How many of the last messages it has there."""

    def add_given(self, items: list[dict[str, Any]]) -> None:
        """Note the items of a context."""
        self.given = [*self.given, *({"id": item["id"], "version": item["version"]} for item in items)][-_MOST_GIVEN:]

    def add_message(self) -> None:
        """Note that the conversation has grown."""
        self.in_view = min(self.in_view + 1, _MOST_IN_VIEW)

    def clear_history(self) -> None:
        """Note that the agent has dropped its history."""
        self.given = []
        self.erased = []
        self.in_view = 0

    def save(self) -> None:
        """Write the notes, if the disk allows it."""
        notes = {name: getattr(self, name) for name in ("agent", "question", "given", "erased", "in_view")}
        # The file is replaced in one step, so that another hook never reads half of it.
        draft = self._path.with_suffix(f".{os.getpid()}")
        with suppress(OSError):
            self._path.parent.mkdir(parents=True, exist_ok=True)
            try:
                draft.write_text(json.dumps(notes))
                draft.replace(self._path)
            finally:
                draft.unlink(missing_ok=True)

    def mark_warned(self, topic: str) -> bool:
        """Return whether the conversation has had no such warning yet. The mark is empty, so a full disk takes it."""
        name = f"mnemolog-{self._path.name}.{topic}"
        for preferred in (self._path.parent, None):
            with suppress(OSError):
                folder = preferred or Path(tempfile.gettempdir())
                folder.mkdir(parents=True, exist_ok=True)
                try:
                    (folder / name).touch(exist_ok=False)
                except FileExistsError:
                    return False
                break
        return True

    def delete_old(self) -> None:
        """Delete the notes of conversations that have rested for a month."""
        with suppress(OSError):
            for path in self._path.parent.iterdir():
                if time.time() - path.stat().st_mtime > _KEPT_SECONDS:
                    path.unlink()
