"""Background threads stop with the embedded server, and report their failures to it."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from mnemolog.process.threads import HostedThread

pytestmark = pytest.mark.unit
_SERVE_BROKEN = """
import sys
from mnemolog.cli.main import main
from mnemolog.workers.retention.sweeper import Retention

async def tick(retention, as_of):
    raise RuntimeError("a defect")

Retention.tick = tick
sys.exit(main(["serve", "--port", "0", "--data", sys.argv[1]]))
"""


class Waiting:
    """A task that runs until it is stopped, or fails immediately."""

    def __init__(self, *, fails: bool = False) -> None:
        self.fails = fails
        self.ended = False
        self._stopping = asyncio.Event()

    async def run(self) -> None:
        if self.fails:
            message = "broken"
            raise RuntimeError(message)
        await self._stopping.wait()
        self.ended = True

    async def stop(self) -> None:
        self._stopping.set()


def test_stop_ends_and_joins_the_thread() -> None:
    hosted = Waiting()
    thread = HostedThread("waiting", hosted)
    thread.start()
    thread.stop()
    assert hosted.ended
    assert thread.failed is None
    HostedThread("waiting", Waiting()).stop()


def test_a_thread_failure_is_recorded_and_triggers_the_callback() -> None:
    told = threading.Event()
    thread = HostedThread("waiting", Waiting(fails=True))
    thread.on_failure = told.set
    thread.start()
    assert told.wait(30)
    thread.stop()
    assert str(thread.failed) == "broken"


def test_a_server_exits_if_its_retention_thread_fails(tmp_path: Path) -> None:
    """The server exits with status 1 so that its supervisor notices. Otherwise hidden data would never be erased."""
    command = [sys.executable, "-c", _SERVE_BROKEN, str(tmp_path / "data")]
    environment = os.environ | {"MNEMOLOG_MODEL": "hashing"}
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=90, env=environment)
    assert done.returncode == 1, done
    assert "mnemolog-retention failed, so the server is exiting" in done.stderr


def test_interpreter_shutdown_is_not_reported_as_a_failure() -> None:
    """A program that exits without closing its folder must not print a traceback."""
    program = """if True:
        import asyncio
        from mnemolog.process.threads import HostedThread

        class Busy:
            async def run(self):
                while True:
                    await asyncio.to_thread(int)

        HostedThread("busy", Busy()).start()
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False, timeout=60)
    assert (done.returncode, done.stderr) == (0, "")
