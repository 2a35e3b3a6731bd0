"""An isolated environment for hooks and coding agents.

It has a temporary home and working folder, no inherited variables, and a network namespace with only loopback, so tests
cannot reach the developer's settings or credentials.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from mnemolog.files import FileLock
from tests.support.waiting import until

MNEMOLOG = str(Path(sys.executable).with_name("mnemolog"))
TIMEOUT = "240"
"""The hook timeout for tests, long enough for a busy machine."""
_UNSHARE = ["/usr/bin/unshare", "--map-root-user", "--net", "--mount"]


@cache
def _has_namespaces() -> bool:
    with suppress(OSError):
        return not subprocess.run([*_UNSHARE, "true"], capture_output=True, check=False).returncode
    return False


class Sandbox:
    """A user with a home, a project, and `folder` as the default memory of hooks."""

    def __init__(self, root: Path) -> None:
        if not _has_namespaces():
            end_test = pytest.fail if os.environ.get("TEST_REQUIRE_SANDBOX") else pytest.skip
            end_test("hooks are only run in a network namespace, and `unshare` cannot make one here")
        self.root = root
        self.home = root / "home"
        self.project = root / "shop"
        self.folder = self.home / ".local/share/mnemolog/memory"
        for path in (self.home, self.project / ".git", root / "tmp", root / "bin"):
            path.mkdir(parents=True)
        (root / "bin/mnemolog").symlink_to(MNEMOLOG)
        self.environment = {
            "HOME": str(self.home),
            "TMPDIR": str(root / "tmp"),
            "PATH": f"{root / 'bin'}:/usr/bin:/bin",
            "MNEMOLOG_MODEL": "hashing",
        }

    def run(
        self, *command: object, stdin: str = "", cwd: Any = None, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a program, and wait until every process has closed its output pipes."""
        return subprocess.run(
            [*_UNSHARE, *map(str, command)],
            input=stdin,
            cwd=cwd or self.project,
            env=self.environment | variables,
            capture_output=True,
            text=True,
            timeout=900,
            check=False,
        )

    def mnemolog(self, *arguments: object, **options: Any) -> str:
        """Run a command that must succeed, and return its output."""
        done = self.run(MNEMOLOG, *arguments, **options)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def hook(self, event: dict[str, Any], *arguments: object, **variables: str) -> Any:
        """Send an event, and return the reply."""
        stdin = json.dumps({"cwd": str(self.project), "transcript_path": None, **event})
        done = self.run(MNEMOLOG, "hook", "--timeout", TIMEOUT, *arguments, stdin=stdin, **variables)
        assert (done.returncode, done.stderr) == (0, "")
        return json.loads(done.stdout)

    def find_holder(self) -> int | None:
        """Return the process id of the background server, or None."""
        lock = FileLock(self.folder / "sequencing.lock")
        holder = re.fullmatch(r"process (\d+) \(a lingering holder\)", lock.read_label())
        return int(holder[1]) if holder and int(holder[1]) in self.list_processes() else None

    def list_processes(self) -> list[int]:
        """Return the ids of the running processes that have this sandbox's home."""
        processes = []
        for path in Path("/proc").glob("[0-9]*/environ"):
            with suppress(OSError):
                if f"HOME={self.home}".encode() in path.read_bytes().split(b"\0"):
                    processes.append(int(path.parent.name))
        return processes

    def close(self) -> None:
        """Stop any background server that a hook left running."""
        if holder := self.find_holder():
            os.kill(holder, signal.SIGKILL)
            until(lambda: not self.find_holder())


def start(session: str, source: str = "startup") -> dict[str, Any]:
    """Return a session start event."""
    return {"hook_event_name": "SessionStart", "session_id": session, "source": source}


def prompt(session: str, text: str, turn: str | None = None) -> dict[str, Any]:
    """Return a prompt event in Claude Code's format."""
    return {"hook_event_name": "UserPromptSubmit", "session_id": session, "prompt": text, "prompt_id": turn}


def answer(session: str, text: str, turn: str | None = None) -> dict[str, Any]:
    """Return an answer event in Codex's format."""
    return {"hook_event_name": "Stop", "session_id": session, "last_assistant_message": text, "turn_id": turn}


def read_context(reply: dict[str, Any]) -> str:
    """Return the context that a hook's reply adds to the agent's history, and assert that there is no warning."""
    assert "systemMessage" not in reply, reply
    return str(reply.get("hookSpecificOutput", {}).get("additionalContext", ""))
