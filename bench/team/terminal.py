"""Run a command on a pseudo-terminal, and measure its memory, CPU time and output."""

from __future__ import annotations

import os
import pty
import re
import select
import signal
import subprocess
import termios
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryFile

from bench.team.processes import read_family_mib, read_peak_mib

_SAMPLE_SECONDS = 0.05
_KEPT_BYTES = 2_000
_ESCAPE_SEQUENCE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
_WORD = re.compile(rb"\w\w\w")


@dataclass
class Execution:
    """The measurements of one command. `screen` is the end of what the terminal showed."""

    exit_code: int = 0
    cpu_seconds: float = 0.0
    peak_mib: int = 0
    output_bytes: int = 0
    silent_seconds: float = 0.0
    screen: str = ""


def run_on_terminal(
    command: Sequence[str], environment: Mapping[str, str], folder: Path, *, redirect: bool, timeout: float
) -> Execution:
    """Run a command, and kill it after `timeout` seconds. With `redirect`, its standard output goes to a file."""
    screen, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (40, 120))
    with TemporaryFile(dir=folder) as file:
        process = subprocess.Popen(  # noqa: S603 -- our own command
            command,
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=file if redirect else terminal,
            stderr=terminal,
            start_new_session=True,
        )
        os.close(terminal)
        try:
            execution = _watch(process, screen, timeout)
        finally:
            os.close(screen)
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        if redirect:
            execution.output_bytes = os.fstat(file.fileno()).st_size
    return execution


def _watch(process: subprocess.Popen[bytes], screen: int, timeout: float) -> Execution:
    execution, tail = Execution(), b""
    started = last_word = last_sample = time.monotonic()
    while True:
        chunk = _read_screen(screen)
        tail = (tail + chunk)[-_KEPT_BYTES:]
        execution.output_bytes += len(chunk)

        now = time.monotonic()
        execution.silent_seconds = max(execution.silent_seconds, now - last_word)
        if _WORD.search(chunk):
            last_word = now
        # The peak is sampled, because `ru_maxrss` would include the memory of this process at the time of the fork.
        if now - last_sample >= _SAMPLE_SECONDS:
            execution.peak_mib = max(execution.peak_mib, read_peak_mib(process.pid), read_family_mib(process.pid))
            last_sample = now
        if now - started > timeout:
            os.killpg(process.pid, signal.SIGKILL)

        if not chunk:
            pid, status, usage = os.wait4(process.pid, os.WNOHANG)
            if pid:
                break

    process.returncode = execution.exit_code = os.waitstatus_to_exitcode(status)
    execution.cpu_seconds = usage.ru_utime + usage.ru_stime
    execution.screen = _ESCAPE_SEQUENCE.sub("", tail.decode(errors="replace"))
    return execution


def _read_screen(screen: int) -> bytes:
    if select.select([screen], [], [], _SAMPLE_SECONDS)[0]:
        with suppress(OSError):  # Linux reports EIO once the command has closed the terminal.
            return os.read(screen, 1 << 16)
        time.sleep(0.01)
    return b""
