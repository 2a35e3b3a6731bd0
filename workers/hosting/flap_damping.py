"""Flap damping for the probes of a store.

An overloaded server fails some probes of each worker by chance. If the last probe alone counted, the partitions would
follow whichever worker was lucky. So a store that fails again soon after a recovery counts as lost until it is steady.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

_RELAPSE_SECONDS = 20.0
"""A store flaps if it answers between two failures that are at most this far apart."""
_HOLD_SECONDS = 60.0
"""How long a store that flaps must answer every probe."""


class FlapDamper:
    """Turns the results of probes into `errors`, the error of each partition whose store counts as lost."""

    def __init__(self) -> None:
        self.errors: Mapping[int, str] = {}
        self._failed_at = -math.inf
        self._is_flapping = False

    def record(self, errors: Mapping[int, str], now: float) -> None:
        """Add the result of a probe that has ended at `now`, in seconds."""
        quiet_seconds = now - self._failed_at
        if quiet_seconds > _HOLD_SECONDS:
            self._is_flapping = False
        elif errors and not self.errors and quiet_seconds <= _RELAPSE_SECONDS:
            self._is_flapping = True

        if errors:
            self._failed_at = now
        if errors or not self._is_flapping:
            self.errors = errors
