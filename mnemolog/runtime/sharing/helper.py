"""A child process that holds a folder for a program that cannot, and ends with it.

The parent writes the settings as one line, and keeps the pipe open. The child answers with one line: null, or an error.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from mnemolog.domain.values.errors import Corrupt, MnemologError, Unavailable
from mnemolog.runtime.settings.settings import Settings


class HelperProcess:
    """The parent's side."""

    def __init__(self) -> None:
        """Start the process. Raises OSError."""
        self._process = subprocess.Popen(  # noqa: S603 -- our own module
            [sys.executable, "-P", "-m", __name__],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, sys.path))},
            start_new_session=True,  # Ctrl-C is for the program, which may still use its memory then
        )

    def open(self, settings: Settings, reserved_for: int | None) -> None:
        """Wait until the folder has a holder, this one or another. Raises Unavailable, Corrupt."""
        request = json.dumps({"settings": asdict(settings), "reserved_for": reserved_for}, default=str)
        error = {
            "message": f"{sys.executable} could not be started to open {settings.data}; run `mnemolog serve` on it"
        }
        if self._process.stdin and self._process.stdout:
            with suppress(OSError, ValueError):
                self._process.stdin.write(f"{request}\n".encode())
                error = json.loads(self._process.stdout.readline())
        if error:
            raise (Corrupt if error.get("corrupt") else Unavailable)(error["message"])

    def stop(self) -> None:
        """Close the pipes. In a forked process, this closes only its copies."""
        for pipe in filter(None, (self._process.stdin, self._process.stdout)):
            pipe.close()

    def join(self) -> None:
        """Wait until the process has ended."""
        self._process.wait()


def main() -> None:
    """Hold the folder, unless another process has been faster."""
    from mnemolog.runtime.data_folder import Folder, SequencingLock

    request = json.loads(sys.stdin.readline())
    settings = Settings(**{**request["settings"], "data": Path(request["settings"]["data"])})
    try:
        folder = Folder(settings.data)
        if not (lock := SequencingLock(folder)).acquire():
            _report(None)
            return
        from mnemolog.runtime.sharing.holder import HolderThread

        holder = HolderThread(settings, folder, lock, request["reserved_for"])
        holder.start()
        holder.dispatcher.result()
    except MnemologError as error:
        _report({"message": str(error), "corrupt": isinstance(error, Corrupt)})
        return

    def stop_with_parent() -> None:
        sys.stdin.read()
        holder.stop()

    threading.Thread(target=stop_with_parent, daemon=True).start()
    _report(None)
    holder.join()


def _report(error: dict[str, object] | None) -> None:
    with suppress(OSError):  # the parent has ended
        os.write(sys.stdout.fileno(), f"{json.dumps(error)}\n".encode())


if __name__ == "__main__":
    main()
    os._exit(0)  # a model may still be loading, which Python's own end would crash
