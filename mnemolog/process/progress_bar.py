"""Show a progress bar in a terminal, or print a line every few seconds if the output is piped."""

from __future__ import annotations

import sys
import threading
import time
from types import TracebackType
from typing import Self

_REPORT_SECONDS = 5.0


class ProgressBar:
    """Shows a progress line on stderr for each step. It is cheap to call `update` often."""

    def __init__(self, *, terminal_only: bool = False, at_once: bool = False) -> None:
        """If the output is piped, nothing is printed for the first few seconds, so short tasks are silent.

        - `terminal_only` is for scheduled jobs, whose standard error should contain only failures.
        - `at_once` skips the initial delay, for tasks that are usually long.
        """
        # Import lazily, because this module is also loaded by programs that only open a folder.
        from rich.console import Console
        from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn, TimeRemainingColumn

        self._terminal_only = terminal_only
        self._console = Console(stderr=True)
        columns = TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn()
        self._progress = Progress(*columns, console=self._console, transient=True)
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

    def update(self, step: str, done: int, total: int) -> None:
        """Update a step's progress. A `total` of 0 means that the total is unknown."""
        if self._console.is_terminal:
            self._draw(step, done, total)
        elif not self._terminal_only:
            self._print_if_due(step, done, total)

    def _draw(self, step: str, done: int, total: int) -> None:
        with self._lock:
            if self._has_ended:
                return
            if step not in self._tasks:
                self._tasks[step] = self._progress.add_task(step)
                # Don't start until the first step, because an empty display would hide the CLI's own status line.
                self._progress.start()
            self._progress.update(self._tasks[step], completed=done, total=total or None)

    def _print_if_due(self, step: str, done: int, total: int) -> None:
        now = time.monotonic()
        if now < self._silent_until:
            return

        is_due = now - self._printed_at.get(step, -_REPORT_SECONDS) >= _REPORT_SECONDS
        if is_due or done == total:
            self._printed_at[step] = now
            amount = f"{done:,} of {total:,}" if total else f"{done:,}"
            sys.stderr.write(f"{step}: {amount}\n")
