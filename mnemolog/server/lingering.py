"""A lingering holder stays after the program that has started it, so that the next one need not load the service.

No program depends on it, so it gives way to whoever needs the folder alone. They ask by holding the handover lock
instead of by a call, which also works between different versions.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from mnemolog.files import FileLock

HANDOVER_LOCK = "handover.lock"
"""A starting server has it locked, so that no guest takes the folder first."""
LINGERING = "a lingering holder"
"""Its name in the note of the sequencing lock."""
_LOOK_SECONDS = 0.2
_POLL_SECONDS = 0.05
_PATIENCE_SECONDS = 60.0


def wait_while_wanted(folder: Path, is_unused: Callable[[], bool]) -> None:
    """Return when the holder is unused, or somebody asks it to give way."""
    handover = FileLock(folder / HANDOVER_LOCK)
    was_locked = False
    with suppress(OSError):
        while not is_unused():
            is_locked = handover.is_locked()
            if is_locked and was_locked:  # on Windows, once may be a guest that looks at the lock, too
                return
            was_locked = is_locked
            time.sleep(_LOOK_SECONDS)


def dismiss_lingering(sequencing: FileLock, acquire: Callable[[], bool] | None = None) -> bool:
    """End the holder if it only lingers, and return whether its lock has become free. Raises OSError.

    `acquire` takes that lock, before a guest can start the next holder.
    """
    handover = FileLock(sequencing.path.with_name(HANDOVER_LOCK))
    deadline = time.monotonic() + _PATIENCE_SECONDS
    try:
        while sequencing.read_note().endswith(f"({LINGERING})") and time.monotonic() < deadline:
            handover.acquire()
            if acquire() if acquire else not sequencing.is_locked():
                return True
            time.sleep(_POLL_SECONDS)
    finally:
        handover.release()
    return False
