"""Manage a lingering holder, which keeps a folder open after its program exits so that the next one starts faster.

No program depends on it, so it exits whenever a process needs exclusive access to the folder. That process signals this
by holding the handover lock, which works across versions.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from mnemolog.files import FileLock

HANDOVER_LOCK = "handover.lock"
"""A starting server holds this lock, so that no guest takes the folder first."""
LINGERING = "a lingering holder"
"""The name that a lingering holder writes into the sequencing lock's label."""
_LOOK_SECONDS = 0.2
_POLL_SECONDS = 0.05
_TIMEOUT_SECONDS = 60.0


def wait_while_wanted(folder: Path, is_unused: Callable[[], bool]) -> None:
    """Block until `is_unused` returns True, or another process asks for the folder through the handover lock."""
    handover = FileLock(folder / HANDOVER_LOCK)
    was_locked = False
    with suppress(OSError):
        while not is_unused():
            is_locked = handover.is_locked()
            if is_locked and was_locked:  # Check twice, because on Windows a guest briefly takes the lock to test it.
                return
            was_locked = is_locked
            time.sleep(_LOOK_SECONDS)


def dismiss_lingering(sequencing: FileLock, acquire: Callable[[], bool] | None = None) -> bool:
    """Stop a lingering holder, and return whether its lock was freed. Raises OSError.

    If `acquire` is given, it is used to take the lock before a guest can start another holder. The timeout is one
    minute.
    """
    handover = FileLock(sequencing.path.with_name(HANDOVER_LOCK))
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    try:
        while sequencing.read_label().endswith(f"({LINGERING})") and time.monotonic() < deadline:
            handover.acquire()
            is_free = acquire() if acquire else not sequencing.is_locked()
            if is_free:
                return True
            time.sleep(_POLL_SECONDS)
    finally:
        handover.release()
    return False
