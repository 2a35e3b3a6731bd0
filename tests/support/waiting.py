"""Waiting for a condition, with an end."""

from __future__ import annotations

import time
from collections.abc import Callable

_TIMEOUT = 90.0


def until(there: Callable[[], object], pause: float = 0.05, *, timeout: float = _TIMEOUT):
    """Return what is waited for, once it is true; look again after so many seconds. Raises AssertionError."""
    deadline = time.monotonic() + timeout
    while not (result := there()):
        assert time.monotonic() < deadline, "what is waited for does not come"
        time.sleep(pause)
    return result
