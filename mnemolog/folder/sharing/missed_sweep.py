"""Keep expired text out of prompts while a folder catches up on a missed retention sweep.

1. During the sweep, the holder answers calls marked `recalls` with the `SWEEPING` status instead of running them.
   `retry_after` is the time left until `WAIT_SECONDS` after the folder was opened.
2. The caller waits by retrying, so the wait survives a change of holder and never delays the holder's exit.
3. At its deadline, a program logs a warning and sets `Call.accepts_overdue`. A hook continues without context instead.
"""

from __future__ import annotations

import time
from http import HTTPStatus

from mnemolog.folder.sharing.protocol import HolderReply

SWEEPING = HTTPStatus.TOO_EARLY
WAIT_SECONDS = 30.0
CLOSING_SECONDS = 2.0
"""How long a closing program lets the sweep continue. A server stops immediately."""
POLL_SECONDS = 0.05


class SweepWait:
    """Limits how long a caller waits for the sweep, counting from the first `SWEEPING` reply."""

    def __init__(self, timeout_seconds: float) -> None:
        self._timeout_seconds = min(timeout_seconds, WAIT_SECONDS)
        self._deadline: float | None = None

    def should_retry(self, reply: HolderReply) -> bool:
        """Return whether the call was deferred and there is time to retry it."""
        if reply.status != SWEEPING or not reply.retry_after:
            return False

        now = time.monotonic()
        if self._deadline is None:
            self._deadline = now + self._timeout_seconds
        return now < self._deadline
