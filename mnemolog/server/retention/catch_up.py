"""Track the retention loop's first pass, which erases data that became due while a folder was closed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence

from mnemolog.domain.codec import Envelope
from mnemolog.domain.values.outcomes import Outcome
from mnemolog.workers.retention.sweeper import Propose

_POLL_SECONDS = 0.002
_LOOKUP_SECONDS = 1.0
"""The timeout for finding out whether anything is due. This normally takes milliseconds."""


class CatchUp:
    """Tracks the first pass. The retention loop updates it, and any thread can wait for it."""

    def __init__(self) -> None:
        self._has_backlog = False
        self._is_finished = False

    def watch(self, propose: Propose) -> Propose:
        """Wrap the worker's `propose` to detect whether anything was due."""

        async def record_and_propose(envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
            self._has_backlog = True
            return await propose(envelopes)

        return record_and_propose

    def finish(self) -> None:
        """Record that the pass has ended, even if it failed, so that reads do not wait for a retry."""
        self._is_finished = True

    async def is_behind(self) -> bool:
        """Return whether overdue data is still being erased."""
        await _wait_until(lambda: self._is_finished or self._has_backlog, _LOOKUP_SECONDS)
        return self._has_backlog and not self._is_finished

    async def wait(self, timeout_seconds: float) -> None:
        """Wait until the pass has ended, or until the timeout."""
        await _wait_until(lambda: self._is_finished, timeout_seconds)


async def _wait_until(condition: Callable[[], bool], timeout_seconds: float) -> None:
    deadline = time.monotonic() + timeout_seconds
    while not condition() and time.monotonic() < deadline:  # noqa: ASYNC110 -- another thread changes the state
        await asyncio.sleep(_POLL_SECONDS)
