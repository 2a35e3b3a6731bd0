"""Notice at once when another process writes commands into a data folder, without polling the file.

After appending a command, a process tries to take the folder's sequencing lock, to decide the command if no server
does. Linux reports this (inotify). On other systems, the server polls the file.
"""

from __future__ import annotations

import ctypes
import logging
import os
import select
import sys
import threading
from collections.abc import Callable
from pathlib import Path

_log = logging.getLogger(__name__)
_CLOSED_AFTER_WRITING = 0x8
_EVENTS = 4_096


class LockWatch:
    """Calls `woken` whenever another process has tried to take a lock that is held."""

    def __init__(self, lock: Path, woken: Callable[[], None]) -> None:
        """`lock` is the lock's file, which must exist."""
        self._woken = woken
        self._events = _watch_file(lock)
        self._end, self._ending = os.pipe() if self.works else (-1, -1)
        self._thread = threading.Thread(target=self._run, name="mnemolog-lock-watch")

    @property
    def works(self) -> bool:
        """Whether the system supports this."""
        return self._events is not None

    def start(self) -> None:
        """Start watching."""
        if self.works:
            self._thread.start()

    def stop(self) -> None:
        """Stop watching."""
        if self._thread.is_alive():
            os.write(self._ending, b".")
            self._thread.join()
        if self._events is not None:
            for descriptor in (self._events, self._end, self._ending):
                os.close(descriptor)
            self._events = None

    def _run(self) -> None:
        events, waiting = self._events or 0, select.poll()
        for descriptor in (events, self._end):
            waiting.register(descriptor, select.POLLIN)
        while self._end not in {descriptor for descriptor, _ in waiting.poll()}:
            os.read(events, _EVENTS)
            self._woken()


def _watch_file(path: Path) -> int | None:
    """Return a descriptor that becomes readable when a file is closed after writing; None if that is not supported."""
    if sys.platform != "linux":
        return None
    try:
        system = ctypes.CDLL(None, use_errno=True)
        events = system.inotify_init1(os.O_CLOEXEC | os.O_NONBLOCK)
    except (OSError, AttributeError):
        return None
    if events < 0:
        return None
    if system.inotify_add_watch(events, os.fsencode(path), _CLOSED_AFTER_WRITING) < 0:
        _log.debug("%s cannot be watched: %s", path, os.strerror(ctypes.get_errno()))
        os.close(events)
        return None
    return int(events)
