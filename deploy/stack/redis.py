"""A Redis server on this machine."""

from __future__ import annotations

import socket
import subprocess
import time
from pathlib import Path

from deploy.stack.kafka import CannotStart, free_port
from deploy.stack.redis_program import redis_program

_WAIT_SECONDS = 10.0
_HOST = "127.0.0.1"


class Redis:
    """A server with an append-only file, which only listens on the loopback address."""

    def __init__(self, folder: Path) -> None:
        """Create the folder if necessary. Raises CannotStart."""
        program = redis_program()
        folder.mkdir(parents=True, exist_ok=True)
        self._log = folder / "redis.log"
        self._port = free_port()
        self.url = f"redis://{_HOST}:{self._port}/0"
        options = [
            "--port",
            str(self._port),
            "--bind",
            _HOST,
            "--dir",
            str(folder),
            "--appendonly",
            "yes",
            "--save",
            "",
        ]
        self._command = [str(program), *options, "--logfile", str(self._log)]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the server and wait until it listens. Raises CannotStart."""
        self._process = subprocess.Popen(self._command, start_new_session=True)
        deadline = time.monotonic() + _WAIT_SECONDS
        while time.monotonic() < deadline and self._process.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex((_HOST, self._port)) == 0:
                    return
            time.sleep(0.05)
        message = f"Redis did not start; see {self._log}"
        raise CannotStart(message)

    def stop(self) -> None:
        """Stop the server, which saves its data first."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait()
