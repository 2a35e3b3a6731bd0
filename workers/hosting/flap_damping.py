"""Flap damping for server health probes.

An overloaded server fails probes at random. If only the last probe counted, partitions would keep moving to whichever
worker was lucky. A server that fails again soon after recovering is therefore treated as down until it is stable.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

_RELAPSE_SECONDS = 20.0
"""A server is flapping if it recovers and then fails again within this many seconds of its last failure."""
_HOLD_SECONDS = 60.0
"""How long a flapping server must pass every probe to be considered stable."""


class FlapDamper:
    """Smooths probe results. `errors` maps each partition that is considered down to its error."""

    def __init__(self) -> None:
        self.errors: Mapping[int, str] = {}
        self._failed_at = -math.inf
        self._is_flapping = False

    def record(self, errors: Mapping[int, str], now: float) -> None:
        """Record the result of a probe that finished at `now` (seconds)."""
        quiet_seconds = now - self._failed_at
        if quiet_seconds > _HOLD_SECONDS:
            self._is_flapping = False
        elif errors and not self.errors and quiet_seconds <= _RELAPSE_SECONDS:
            self._is_flapping = True

        if errors:
            self._failed_at = now
        if errors or not self._is_flapping:
            self.errors = errors
