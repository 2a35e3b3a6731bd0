"""Pause the garbage collector while large modules are imported, and then restore its state."""

from __future__ import annotations

import gc
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from mnemolog.files import call_after_fork

_paused_by_us = threading.Event()


@contextmanager
def pause_collector() -> Iterator[None]:
    """Disable the garbage collector during imports, which create no garbage.

    Scanning the new classes and functions would add about 6% to startup time. If the collector is already disabled, by
    the program or by another thread's import, it stays disabled.
    """
    if not gc.isenabled():
        yield
        return

    try:
        _paused_by_us.set()
        gc.disable()
        yield
        _promote_young_objects()
    finally:
        _resume_collector()


def _promote_young_objects() -> None:
    """Move all objects to the oldest generation, so that the collector does not scan them as soon as it resumes."""
    # Skip this if the program has frozen any objects, because `unfreeze` would release them too.
    if not gc.get_freeze_count():
        gc.freeze()
        gc.unfreeze()


def _resume_collector() -> None:
    if _paused_by_us.is_set():
        gc.enable()
        _paused_by_us.clear()


# Re-enable the collector after a fork, because the thread that paused it doesn't exist in the child.
call_after_fork(_resume_collector)
