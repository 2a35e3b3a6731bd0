"""A worker process exits with the right code, whether its services stop, fail or hang."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.system, pytest.mark.timeout(90)]
_TIMEOUT = 60

HOSTED = """
import asyncio, sys
from pathlib import Path
from mnemolog.monitoring import logs
from mnemolog.workers.hosting.faust_host import host

logs.configure("info", "text")
ended = asyncio.Event()


class Working:
    async def run(self):
        print("working", flush=True)
        await ended.wait()
        print("handed over", flush=True)

    async def stop(self):
        ended.set()


class Failing(Working):
    async def run(self):
        raise OSError("a disk has died")


class Quoting(Working):
    async def run(self):
        raise KeyError("Ann has asthma")


class Deaf(Working):
    async def run(self):
        while True:
            print("working", flush=True)
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                continue


host("test", [globals()[name]() for name in sys.argv[2:]], Path(sys.argv[1]), exit_timeout=2)
"""


def start_host(folder: Path, *services: str) -> subprocess.Popen[str]:
    """Start a process that hosts the services with these class names."""
    command = [sys.executable, "-c", HOSTED, str(folder), *services]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def wait_until_working(process: subprocess.Popen[str]) -> None:
    assert process.stdout is not None
    assert process.stdout.readline() == "working\n"


def wait_for_exit(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    """Return the exit code, the standard output and the log."""
    printed, logged = process.communicate(timeout=_TIMEOUT)
    return process.returncode, printed, logged


def test_a_failed_service_ends_the_process_and_the_others_hand_over(tmp_path: Path) -> None:
    """The supervisor sees exit code 1, and the cause is logged once, at the end."""
    code, printed, logged = wait_for_exit(start_host(tmp_path, "Working", "Failing"))
    assert code == 1
    assert "handed over" in printed
    assert "Failing failed, so the process is exiting" in logged
    assert logged.count("a disk has died") == 1
    assert "a disk has died" in "".join(logged.splitlines()[-3:])


def test_a_failure_that_may_quote_a_caller_is_logged_without_its_message(tmp_path: Path) -> None:
    code, _, logged = wait_for_exit(start_host(tmp_path, "Quoting"))
    assert code == 1
    assert "KeyError" in logged
    assert "asthma" not in logged


@pytest.mark.parametrize("stop_signal", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_ends_the_process_cleanly_after_the_handover(tmp_path: Path, stop_signal: signal.Signals) -> None:
    process = start_host(tmp_path, "Working")
    wait_until_working(process)
    process.send_signal(stop_signal)
    code, printed, logged = wait_for_exit(process)
    assert code == 0
    assert [line.rpartition(": ")[2] for line in logged.splitlines()] == [
        "the worker test is starting",
        "the worker is stopping",
    ]
    assert "handed over" in printed


@pytest.mark.parametrize("other", ["Failing", ""])
def test_a_service_that_ignores_the_stop_is_abandoned_after_the_timeout(tmp_path: Path, other: str) -> None:
    """After a signal or another service's failure, the process logs the hanging task and exits with code 1."""
    process = start_host(tmp_path, "Deaf", *filter(None, [other]))
    if not other:
        wait_until_working(process)
        process.send_signal(signal.SIGTERM)
    code, _, logged = wait_for_exit(process)
    assert code == 1
    assert "this task did not stop" in logged
    assert "did not stop within 2 s, and is being killed" in logged
