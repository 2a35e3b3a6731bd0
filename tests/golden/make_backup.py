"""Have a release write a folder, a backup and a list of erasures, which every later release must open and restore.

`python -m tests.golden.make_backup NAME CHECKOUT`, once for each release. Only that release's own commands write.
"""

from __future__ import annotations

import json
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
from contextlib import closing
from pathlib import Path

BACKUPS = Path(__file__).parent / "backups"
_MAIN = "import sys; from mnemolog.runtime.cli import main; sys.exit(main())"


class Release:
    """Runs the commands of a checkout in a working folder."""

    def __init__(self, checkout: Path, work: Path) -> None:
        self._environment = {"PYTHONPATH": str(checkout.resolve()), "MNEMOLOG_MODEL": "hashing"}
        self._work = work
        self._published = 0

    def run(self, *arguments: str, check: bool = True) -> bool:
        command = [sys.executable, "-B", "-c", _MAIN, *arguments, "--data", "folder"]
        return not subprocess.run(command, cwd=self._work, env=self._environment, check=check).returncode

    def publish(self, *commands: tuple[str, dict, list[dict]]) -> None:
        self._published += 1
        file = self._work / f"{self._published}.jsonl"
        lines = [json.dumps({"type": kind, "target": target, "parts": parts}) for kind, target, parts in commands]
        file.write_text("\n".join(lines))
        self.run("publish", file.name, "--tenant", "acme")

    def find_id(self, text: str) -> str:
        """Return the id of the stream that has a text."""
        with closing(sqlite3.connect(self._work / "folder/mnemolog.db")) as database:
            (stream,) = database.execute("SELECT stream FROM facts WHERE instr(value, ?)", [text.encode()]).fetchone()
        return stream.rpartition("/")[2]


def remember(user: str, text: str) -> tuple[str, dict, list[dict]]:
    return "memory.add-memory.v1", {"agent": "assistant", "invoker": user}, [{"content": text}]


def say(user: str, text: str) -> tuple[str, dict, list[dict]]:
    target = {"agent": "assistant", "invoker": user, "group": "monday"}
    return "message.add-message.v1", target, [{"role": "USER", "content": text}]


def tell_story(release: Release) -> None:
    """Erase something before the backup and something after it. If there are holds, Ann is held in the backup."""
    release.run("clients", "create", "--tenant", "acme", "--id", "revoked")
    release.publish(
        *(remember("bob", text) for text in ("Bob likes tea.", "Bob has a typo.", "Bob has a secret.")),
        say("bob", "I like tea."),
        remember("ann", "Ann has asthma."),
        say("ann", "I have asthma."),
        ("space.create-space.v1", {"user": "bob"}, [{"description": "Bob's space"}]),
    )
    release.run("erase", "memory", release.find_id("typo"), "--tenant", "acme")
    held = release.run("people", "hold", "ann", "--tenant", "acme", check=False)
    release.run("backup", "backup.tar")
    if held:
        release.run("people", "release", "ann", "--tenant", "acme")
    release.run("erase", "owner", "assistant", "ann", "--tenant", "acme")
    release.run("erase", "memory", release.find_id("a secret"), "--tenant", "acme")
    release.run("clients", "revoke", "revoked")
    release.publish(remember("bob", "Bob came later."))
    release.run("erasures", "list", "erasures.jsonl")


def clear_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    return member.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)


def make(name: str, checkout: Path) -> None:
    BACKUPS.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as work:
        tell_story(Release(checkout, Path(work)))
        with tarfile.open(BACKUPS / f"{name}.tar.xz", "x:xz") as archive:
            for part in ("folder", "backup.tar", "erasures.jsonl"):
                archive.add(Path(work, part), part, filter=clear_owner)


if __name__ == "__main__":
    make(sys.argv[1], Path(sys.argv[2]))
