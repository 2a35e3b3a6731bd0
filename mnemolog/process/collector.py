"""Pause the garbage collector of a user's program while large modules are imported, and leave it as it was."""

from __future__ import annotations

import gc
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from mnemolog.files import call_after_fork

_paused_by_us = threading.Event()


@contextmanager
def pause_collector() -> Iterator[None]:
    """Disable the collector for a block that only imports, and so leaves no garbage.

    Its passes over the new classes and functions would take a twentieth of a start. A collector that is disabled
    already, by the program or by another thread's import, stays so.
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
    """Move all objects to the oldest generation without a pass, which the collector would otherwise begin with."""
    if not gc.get_freeze_count():  # `unfreeze` would also thaw what the program has frozen
        gc.freeze()
        gc.unfreeze()


def _resume_collector() -> None:
    if _paused_by_us.is_set():
        gc.enable()
        _paused_by_us.clear()


call_after_fork(_resume_collector)  # The importing thread does not exist in the child.
