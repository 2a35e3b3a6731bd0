"""A small background process that keeps learning enabled after the hooks have exited.

The process that has the folder open only runs learning while a program is connected, but a hook exits long before
`learn_after`. Hooks therefore start one of these processes per folder and configuration, and each hook touches its lock
file. It exits when the lock file goes stale or the folder is closed. Settings are passed through a pipe, because they
may contain an API key.
"""

from __future__ import annotations

import hashlib
import json
import os
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from mnemolog.domain.values.errors import MnemologError
from mnemolog.files import FileLock
from mnemolog.folder.sharing.guest import ANY_MODEL, Guest
from mnemolog.folder.sharing.protocol import CHANNEL, LEARN_WHEN_IDLE, Call, HolderGone

_LOOK_SECONDS = 1.0


def keep_learning(folder: Path, program: str, seconds: float) -> None:
    """Keep background learning active with these settings for the given number of seconds. Raises OSError."""
    lock = _make_lock(folder, program)
    lock.path.touch()
    if lock.is_locked():
        return
    import subprocess

    process = subprocess.Popen(  # noqa: S603 -- our own module
        [sys.executable, "-P", "-m", __name__],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,  # The agent would wait for any process that inherits its pipe.
        stderr=subprocess.DEVNULL,
        cwd=folder.anchor,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
        start_new_session=True,
        creationflags=getattr(subprocess, "CREATE_NO_WINDOW", 0),
    )
    if process.stdin:
        with process.stdin as pipe:
            pipe.write(json.dumps([str(folder), program, seconds]).encode())


def _make_lock(folder: Path, program: str) -> FileLock:
    return FileLock(folder / CHANNEL / f"learner-{hashlib.sha256(program.encode()).hexdigest()[:16]}.lock")


def _request_learning(folder: Path, program: str) -> None:
    with suppress(HolderGone, MnemologError):
        Guest(folder, ANY_MODEL).call(Call(LEARN_WHEN_IDLE, program=program))


def main() -> None:
    """Keep a learning request open until the lock file goes stale. Exit at once if another process has the lock."""
    folder, program, seconds = json.load(sys.stdin)
    lock = _make_lock(Path(folder), program)
    if not lock.acquire():
        return
    request = threading.Thread(target=_request_learning, args=(Path(folder), program), daemon=True)
    request.start()
    while request.is_alive() and time.time() - lock.path.stat().st_mtime < seconds:
        request.join(_LOOK_SECONDS)


if __name__ == "__main__":
    main()
