"""Keep overdue text out of prompts while a folder catches up on a retention sweep that it missed.

1. During that sweep, the holder does not run a call of `PROMPT_SOURCES`, but replies with the status `SWEEPING`. Its
   `retry_after` is what remains of `WAIT_SECONDS` since the folder was opened.
2. The caller does the waiting, by sending the call again. So the wait survives a change of the holder, and never delays
   the holder's exit.
3. At its deadline, a program logs a warning and sets `Call.accepts_overdue`. A hook does without a context.
"""

from __future__ import annotations

import time
from http import HTTPStatus

from mnemolog.folder.sharing.protocol import HolderReply

PROMPT_SOURCES = frozenset(
    {
        "look_ups.run",
        "memories.search",
        "recall.context",
        "recall.search_messages",
        "turns.begin",
        "turns.regenerate",
        "turns.sync",
    }
)
"""The use cases that search, or that choose what goes into a prompt."""
SWEEPING = HTTPStatus.TOO_EARLY
WAIT_SECONDS = 30.0
CLOSING_SECONDS = 2.0
"""How long a program that closes the folder lets the sweep go on. A server stops at once."""
POLL_SECONDS = 0.05


class SweepWait:
    """A caller's deadline for the sweep. It starts with the first reply that says `SWEEPING`."""

    def __init__(self, timeout_seconds: float) -> None:
        self._timeout_seconds = min(timeout_seconds, WAIT_SECONDS)
        self._deadline: float | None = None

    def should_retry(self, reply: HolderReply) -> bool:
        """Return whether the call was put off, and there is time left to send it again."""
        if reply.status != SWEEPING or not reply.retry_after:
            return False

        now = time.monotonic()
        if self._deadline is None:
            self._deadline = now + self._timeout_seconds
        return now < self._deadline
