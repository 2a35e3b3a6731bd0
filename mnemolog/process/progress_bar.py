"""Show a progress bar in a terminal, or print a line every few seconds if stderr is redirected.

Nothing is shown on a terminal while stdout is piped, because the next program may be prompting there.
"""

from __future__ import annotations

import os
import stat
import sys
import threading
import time
from contextlib import suppress
from types import TracebackType
from typing import IO, Any, Self

_REPORT_SECONDS = 5.0


def is_pipe(stream: IO[Any] | None) -> bool:
    """Return whether a stream leads to another program, which may be showing a prompt on the same terminal."""
    with suppress(OSError, ValueError, AttributeError):  # A program may have closed or replaced the stream.
        mode = os.fstat(stream.fileno()).st_mode if stream else 0
        return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)  # Some shells connect a pipeline with sockets.
    return False


class ProgressBar:
    """Shows a progress line on stderr for each step. It is cheap to call `update` often."""

    def __init__(self, *, terminal_only: bool = False, at_once: bool = False) -> None:
        """If stderr is redirected, nothing is printed for the first few seconds, so short tasks are silent.

        - `terminal_only` is for scheduled jobs, whose standard error should contain only failures.
        - `at_once` skips the initial delay, for tasks that are usually long.
        """
        # Import lazily, because this module is also loaded by programs that only open a folder.
        from rich.console import Console
        from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn, TimeRemainingColumn

        self._console = Console(stderr=True)
        self._may_redraw = self._console.is_terminal and not is_pipe(sys.stdout)
        self._may_print = not terminal_only and not (is_pipe(sys.stdout) and self._console.file.isatty())
        columns = TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn()
        self._progress = Progress(*columns, TextColumn("{task.fields[note]}"), console=self._console, transient=True)
        self._tasks: dict[str, TaskID] = {}
        self._lock = threading.Lock()
        self._has_ended = False
        self._printed_at: dict[str, float] = {}
        self._silent_until = time.monotonic() + (0 if at_once else _REPORT_SECONDS)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with self._lock:
            self._has_ended = True
            if self._tasks:
                self._progress.stop()

    def update(self, step: str, done: int, total: int, *, note: str = "") -> None:
        """Update a step's progress. A `total` of 0 means that the total is unknown. `note` follows the numbers."""
        if self._may_redraw:
            self._draw(step, done, total, note)
        elif self._may_print:
            self._print_if_due(step, done, total, note)

    def _draw(self, step: str, done: int, total: int, note: str) -> None:
        with self._lock:
            if self._has_ended:
                return
            if step not in self._tasks:
                self._tasks[step] = self._progress.add_task(step, note=note)
                # Don't start until the first step, because an empty display would hide the CLI's own status line.
                self._progress.start()
            self._progress.update(self._tasks[step], completed=done, total=total or None, note=note)

    def _print_if_due(self, step: str, done: int, total: int, note: str) -> None:
        now = time.monotonic()
        if now < self._silent_until:
            return

        is_due = now - self._printed_at.get(step, -_REPORT_SECONDS) >= _REPORT_SECONDS
        if is_due or done == total:
            self._printed_at[step] = now
            amount = f"{done:,} of {total:,}" if total else f"{done:,}"
            sys.stderr.write(f"{step}: {amount} ({note})\n" if note else f"{step}: {amount}\n")
