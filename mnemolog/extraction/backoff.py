"""Rest after failures, longer each time."""

from __future__ import annotations

import time
from dataclasses import dataclass

_FIRST_PAUSE_SECONDS, _MAX_PAUSE_SECONDS = 60.0, 3_600.0


@dataclass(slots=True)
class Backoff:
    """When a session or conversation may be tried again."""

    seconds: float = 0.0
    until: float = 0.0

    @property
    def resting(self) -> bool:
        """Whether it is too early."""
        return time.monotonic() < self.until

    @property
    def stale(self) -> bool:
        """Whether the rest ended so long ago that it can be forgotten."""
        return time.monotonic() > self.until + _MAX_PAUSE_SECONDS

    def rest(self, at_least: float = 0.0) -> None:
        """Note another failure."""
        self.seconds = max(min(2 * self.seconds, _MAX_PAUSE_SECONDS), _FIRST_PAUSE_SECONDS, at_least)
        self.until = time.monotonic() + self.seconds
