"""Start another mnemolog process and wait for it. The demo uses this to show what happens after a kill."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Self

import httpx2

from mnemolog.domain.ports.storage import NOT_LOADED
from mnemolog.domain.values.errors import Unavailable
from mnemolog.http_client import create_client

_COMMAND = [sys.executable, "-m", "mnemolog.runtime.cli"]
_READY_SECONDS = 180
_POLL_SECONDS = 0.1


class ServerProcess:
    """Runs `mnemolog serve` in a subprocess."""

    def __init__(self, data: Path, *options: str, port: int = 0, environment: Mapping[str, str] | None = None) -> None:
        """Start the server, with these environment variables if given.

        Its log is written to `server.log` beside the data.

        The server does not create an initial token, because the caller creates its own credentials.
        """
        self.data = data
        self._log = (data.parent / "server.log").open("ab")
        self._process = subprocess.Popen(  # noqa: S603 -- our own command
            [*_COMMAND, "serve", "--data", str(data), "--port", str(port), *options],
            stdout=subprocess.PIPE,
            stderr=self._log,
            encoding="utf-8",
            env={**(os.environ if environment is None else environment), "MNEMOLOG_FIRST_TOKEN": "false"},
        )
        try:
            self.url = self._read_url()
        except BaseException:  # Stop the server here, because the caller has no object to call `stop` on.
            self.stop()
            if self._process.stdout:
                self._process.stdout.close()
            raise

    def _read_url(self) -> str:
        """Wait for the server's first line, "mnemolog serves URL from …", and return the URL. Raises Unavailable."""
        stdout = self._process.stdout
        first_line = stdout.readline() if stdout else ""
        if " serves " not in first_line:
            message = f"the server did not start; see {self._log.name}"
            raise Unavailable(message)
        if stdout:  # keep reading, or the server would block when the pipe is full
            threading.Thread(target=_drain_pipe, args=[stdout], daemon=True).start()
        return first_line.split(" serves ")[1].split(" ")[0]

    def wait_ready(self, seconds: float = _READY_SECONDS) -> Self:
        """Wait until the server is ready for writes and searches. Raises Unavailable."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self._process.poll() is None:
            with suppress(httpx2.TransportError), create_client(self.url, timeout=5) as client:
                response = client.get(f"{self.url}/health/ready")
                if response.is_success:
                    return self
                reason = response.json().get("reasons", {}).get("search", "")
                if reason.startswith(NOT_LOADED):  # retrying cannot help
                    raise Unavailable(reason)
            time.sleep(_POLL_SECONDS)
        message = f"the server did not become ready; see {self._log.name}"
        raise Unavailable(message)

    def kill(self) -> None:
        """Kill the server without any cleanup, to simulate a crash."""
        self._process.kill()
        self._process.wait()
        self._log.close()

    def stop(self) -> int:
        """Stop the server and return its exit code."""
        self._process.terminate()
        code = self._process.wait()
        self._log.close()
        return code

    @property
    def pid(self) -> int:
        """The process id."""
        return self._process.pid


def _drain_pipe(stdout: IO[str]) -> None:
    with stdout:
        stdout.read()


def run(*arguments: str) -> str:
    """Run a mnemolog command and return its output. Raises Unavailable with its error message."""
    process = subprocess.run(  # noqa: S603 -- our own command
        [*_COMMAND, *arguments], capture_output=True, encoding="utf-8", check=False, env=os.environ
    )
    if process.returncode:
        raise Unavailable(process.stderr.strip())
    return process.stdout


def run_json(*arguments: str) -> Any:
    """Run a mnemolog command with `--json` and return its parsed output."""
    return json.loads(run(*arguments, "--json"))
