"""A Qdrant server on this machine."""

from __future__ import annotations

import os
import subprocess
import time
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from deploy.stack.kafka import CannotStart, free_port

_START_SECONDS = 120.0
_HOST = "127.0.0.1"


class Qdrant:
    """A single server that only listens on the loopback address, and sends no telemetry."""

    def __init__(self, program: Path, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._program = program.absolute()
        self._folder = folder.absolute()
        self._port = free_port()
        self.url = f"http://{_HOST}:{self._port}"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the server and wait until it is ready. Raises CannotStart."""
        log_file = self._folder / "qdrant.log"
        environment = self._make_environment()
        try:
            with log_file.open("ab") as log:
                self._process = subprocess.Popen(
                    [self._program], cwd=self._folder, env=environment, stdout=log, stderr=log, start_new_session=True
                )
        except OSError as error:
            message = f"cannot run {self._program}: {error}"
            raise CannotStart(message) from error

        deadline = time.monotonic() + _START_SECONDS
        while time.monotonic() < deadline and self._process.poll() is None:
            if self._is_ready():
                return
            time.sleep(0.1)
        message = f"Qdrant did not start; see {log_file}"
        raise CannotStart(message)

    def stop(self) -> None:
        """Stop the server."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait()

    def _make_environment(self) -> dict[str, str]:
        """Return Qdrant's settings as environment variables, which override any installed `config.yaml`."""
        inherited = {name: value for name, value in os.environ.items() if not name.upper().startswith("QDRANT_")}
        return inherited | {
            "QDRANT__SERVICE__HOST": _HOST,
            "QDRANT__SERVICE__HTTP_PORT": str(self._port),
            "QDRANT__SERVICE__GRPC_PORT": str(free_port()),
            "QDRANT__SERVICE__ENABLE_CORS": "false",  # without an API key, any web page could read the data
            "QDRANT__STORAGE__STORAGE_PATH": str(self._folder / "storage"),
            "QDRANT__STORAGE__SNAPSHOTS_PATH": str(self._folder / "snapshots"),
            "QDRANT__CLUSTER__ENABLED": "false",
            "QDRANT__TELEMETRY_DISABLED": "true",
        }

    def _is_ready(self) -> bool:
        try:
            with closing(HTTPConnection(_HOST, self._port, timeout=5)) as connection:
                connection.request("GET", "/readyz")
                return connection.getresponse().status == HTTPStatus.OK
        except (OSError, HTTPException):
            return False
