"""Show a status line in the terminal while a command is working without output.

We wrap the standard streams to detect output, so commands don't have to report their own progress. After a short
silence, a thread shows a status line on stderr, and erases it before the next output. Progress bars redraw constantly,
so the two never appear together.

Other programs in a pipeline share the terminal, and may ask for a password there, as `ssh` does. So the line is never
shown if the output is piped. If the input is piped, the line is only shown once some input has arrived.
"""

from __future__ import annotations

import io
import os
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, TextIO

from mnemolog.process.progress_bar import is_pipe

_SILENT_SECONDS = 1.5
_TICK_SECONDS = 0.25
_CONTROL_SEQUENCE = re.compile(rb"\x1b\[[0-9;?]*[A-Za-z]")  # such as ESC[2K, which clears a line
_TAIL_BYTES = 1_024


@contextmanager
def show_activity() -> Iterator[None]:
    """Show a status line whenever the block is silent for a moment. Does nothing unless stderr is a terminal."""
    if not _is_terminal(sys.stderr) or is_pipe(sys.stdout) or os.environ.get("TERM") == "dumb":
        yield
        return

    status = _StatusLine(sys.stderr)
    status.awaits_input = isinstance(sys.stdin, io.TextIOWrapper) and is_pipe(sys.stdin)
    with ExitStack() as stack:
        for name in ("stdin", "stdout", "stderr"):
            stream = getattr(sys, name)
            if _is_terminal(stream) or (name == "stdin" and status.awaits_input):
                setattr(sys, name, _watch(stream, status))
                stack.callback(setattr, sys, name, stream)
        stack.callback(status.stop)
        threading.Thread(target=status.run, name="mnemolog-activity", daemon=True).start()
        yield


class _StatusLine:
    def __init__(self, terminal: TextIO) -> None:
        self._descriptor = terminal.fileno()
        self._lock = threading.RLock()  # Reentrant, because a signal handler may print while the lock is held.
        self._stopped = threading.Event()
        self._started = self._silent_since = time.monotonic()
        self._pending_calls = 0
        self._shown_width = 0
        self.is_line_open = False
        """Whether the command's last output has left the cursor in the middle of a line."""
        self.awaits_input = False
        """Whether the input is a pipe that has not been read yet."""

    def run(self) -> None:
        """Redraw the line whenever the command is silent, until `stop` is called."""
        while not self._stopped.wait(_TICK_SECONDS):
            with self._lock:
                now = time.monotonic()
                is_silent = now - self._silent_since >= _SILENT_SECONDS and not self._pending_calls
                may_draw = not (self.is_line_open or self.awaits_input or self._stopped.is_set())
                if is_silent and may_draw and self._is_in_foreground():
                    text = f"mnemolog: working ({now - self._started:.0f} s)"
                    self._shown_width = len(text)
                    self._print(f"\r{text}")

    def stop(self) -> None:
        self._stopped.set()
        with self._lock:
            self._erase()

    @contextmanager
    def hide(self) -> Iterator[None]:
        """Hide the line during a read or a write, which may wait for a person or a pager."""
        with self._lock:
            self._erase()
            self._pending_calls += 1
        try:
            yield
        finally:
            with self._lock:
                self._pending_calls -= 1
                self._silent_since = time.monotonic()

    def _erase(self) -> None:
        if self._shown_width:
            self._print(f"\r{' ' * self._shown_width}\r")
            self._shown_width = 0

    def _print(self, text: str) -> None:
        with suppress(OSError):  # A closed terminal must not make the command fail.
            os.write(self._descriptor, text.encode())

    def _is_in_foreground(self) -> bool:
        """Return whether the command owns the terminal. A background job would overwrite the shell's prompt."""
        if sys.platform != "win32":
            with suppress(OSError):  # raised if the terminal has no job control
                return os.tcgetpgrp(self._descriptor) == os.getpgrp()
        return True


class _WatchedBytes(io.BufferedIOBase):
    """Forwards bytes to or from a standard stream, hiding the status line meanwhile."""

    def __init__(self, stream: Any, status: _StatusLine) -> None:
        self._stream = stream
        self._status = status
        self._is_terminal = stream.isatty()
        self.name = stream.name

    def fileno(self) -> int:
        return int(self._stream.fileno())

    def isatty(self) -> bool:
        return bool(self._is_terminal)

    def readable(self) -> bool:
        return bool(self._stream.readable())

    def writable(self) -> bool:
        return bool(self._stream.writable())

    def read(self, size: int | None = -1) -> bytes:
        return self._read_with(self._stream.read, size)

    def read1(self, size: int = -1) -> bytes:
        return self._read_with(self._stream.read1, size)

    def readline(self, size: int | None = -1) -> bytes:
        # The inherited method would read one byte at a time.
        return self._read_with(self._stream.readline, size)

    def _read_with(self, read: Callable[[int | None], bytes], size: int | None) -> bytes:
        with self._status.hide():
            self._status.awaits_input = False
            return read(size)

    def write(self, data: Any) -> int:
        with self._status.hide():
            count = int(self._stream.write(data))
            self._stream.flush()
            if visible := _CONTROL_SEQUENCE.sub(b"", bytes(data[-_TAIL_BYTES:])):
                self._status.is_line_open = not visible.endswith((b"\n", b"\r"))
            return count

    def flush(self) -> None:
        if not self._stream.closed and self.writable():
            self._stream.flush()


def _watch(stream: io.TextIOWrapper, status: _StatusLine) -> io.TextIOWrapper:
    """Return a replacement for a standard stream. Closing the replacement leaves the stream open."""
    stream.flush()
    watched: Any = _WatchedBytes(stream.buffer, status)
    return io.TextIOWrapper(watched, stream.encoding, stream.errors, write_through=True)


def _is_terminal(stream: object) -> bool:
    """Return whether a stream is a real terminal. A program that calls `main` may have replaced the stream."""
    with suppress(OSError, ValueError):
        return isinstance(stream, io.TextIOWrapper) and os.isatty(stream.fileno())
    return False
