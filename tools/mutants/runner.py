"""Start a pytest process with `plugin`, and run tests in it.

Mutated code can do anything, such as ignore the option that names a folder or a server. The tests therefore get an
empty home, only the variables that they need, and a network with only loopback if `unshare` can make one.
"""

# ruff: noqa: S603 -- runs pytest

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

NO_MUTANT = -1
_INHERITED = ("PATH", "LANG", "JAVA_HOME", "HF_HOME", "TEST_KVROCKS")
_OFFLINE = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
_CLEANUP_SECONDS = 20


class Result(NamedTuple):
    """How a test ended: "passed", "skipped" or "failed". `setup` is the time of the fixtures that it shares."""

    test: str
    outcome: str
    reached: Sequence[int] = ()
    seconds: float = 0
    setup: float = 0


class CannotCollect(Exception):
    """Raised if pytest fails before it can run any test. The message is pytest's output."""


class Runner:
    """A pytest process that has collected `tests`. `reached` lists the mutants that the imports have reached."""

    def __init__(self, copy: Path, arguments: Sequence[str], count: int, mutant: int = NO_MUTANT) -> None:
        self._folder = Path(tempfile.mkdtemp(prefix="", dir=copy.parent))
        (self._folder / "reached").write_bytes(bytes(count))
        self._socket, theirs = socket.socketpair()
        self._buffer = bytearray()
        environment = {name: os.environ[name] for name in _INHERITED if name in os.environ} | {
            "HOME": str(self._folder),
            "TMPDIR": str(self._folder),
            "XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME", str(Path.home() / ".cache")),  # has the embedding model
            "HF_HUB_OFFLINE": "1",
            "PYTHONPATH": str(copy),
            "MUTANT": str(mutant),
            "MUTANTS_REACHED": str(self._folder / "reached"),
            "MUTANTS_SOCKET": str(theirs.fileno()),
        }
        command = [*_find_isolation(), sys.executable, "-m", "pytest", "-q", "--tb=line", "-ptools.mutants.plugin"]
        with theirs, (self._folder / "log").open("wb") as log:
            self._process = subprocess.Popen(
                [*command, *arguments],
                cwd=copy,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[theirs.fileno()],
            )

        collected = {"errors": 1}
        with suppress(EOFError):
            collected = self._receive(None)
        if collected["errors"]:
            raise CannotCollect(self.close())
        self.tests: Any = collected["tests"]
        self.reached: Any = collected["reached"]

    def run(self, mutant: int, tests: Sequence[str], patience: Callable[[str], float]) -> Generator[Result]:
        """Run tests until the generator is closed. A test fails if it ends the process or outlasts `patience`."""
        folder = tempfile.mkdtemp(prefix="", dir=self._folder.parent)
        self._socket.sendall(json.dumps({"mutant": mutant, "tests": tests, "folder": folder}).encode() + b"\n")
        child = self._receive(None)["pid"]
        report: dict[str, Any] = {}
        current = ""
        try:
            with suppress(TimeoutError):
                while "ended" not in (report := self._receive(patience(current))):
                    if "began" in report:
                        current = report["began"]
                    else:
                        result, current = Result(current, **report), ""
                        yield result
            if current:
                yield Result(current, "failed")
        finally:
            self._stop(child, has_ended="ended" in report)
            shutil.rmtree(folder, ignore_errors=True)

    def close(self) -> str:
        """End the process, and return its output."""
        self._socket.close()
        self._process.wait()
        return (self._folder / "log").read_text("utf-8", "replace")

    def _stop(self, child: int, *, has_ended: bool) -> None:
        """Interrupt a trial so that its fixtures stop their servers, and then kill whatever it has left running."""
        if not has_ended:
            with suppress(ProcessLookupError):
                os.kill(child, signal.SIGINT)
            with suppress(TimeoutError):
                deadline = time.monotonic() + _CLEANUP_SECONDS
                while not has_ended and (seconds := deadline - time.monotonic()) > 0:
                    has_ended = "ended" in self._receive(seconds)
        with suppress(ProcessLookupError):
            os.killpg(child, signal.SIGKILL)
        while not has_ended:
            has_ended = "ended" in self._receive(None)

    def _receive(self, seconds: float | None) -> Any:
        """Return the next report. A file object would not do, because it cannot be read again after a timeout."""
        self._socket.settimeout(seconds)
        while b"\n" not in self._buffer:
            if not (received := self._socket.recv(1 << 20)):
                raise EOFError
            self._buffer += received
        line, _, self._buffer = self._buffer.partition(b"\n")
        return json.loads(line)


@cache
def _find_isolation() -> list[str]:
    with suppress(OSError, subprocess.CalledProcessError):
        subprocess.run([*_OFFLINE, "true"], capture_output=True, check=True)
        return _OFFLINE
    return []
