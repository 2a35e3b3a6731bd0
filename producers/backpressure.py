"""Slow a publisher down to the rate at which Kafka acknowledges its commands.

The delivery timeout starts when a command is queued, and a caller can queue many megabytes before the broker first
reports a quota. So the queue is always kept short enough to drain in time at a low rate. Waiting does not help if the
broker is unreachable, so in that case the caller may fill the whole buffer.
"""

from __future__ import annotations

import math
from typing import NamedTuple

_SLOWEST_BYTES_PER_SECOND = 4 << 10
_RECORD_OVERHEAD_BYTES = 200  # for the key and the headers
_SILENCE_SECONDS = 3.0
"""A broker is considered unreachable after this long without an acknowledgement or a throttle response."""


class BrokerState(NamedTuple):
    """The client's connection state and remaining throttle time."""

    is_connected: bool
    throttle_seconds: float


class Backpressure:
    """Decides whether the next command must wait. All times are monotonic seconds."""

    def __init__(self, delivery_timeout_seconds: float) -> None:
        self._max_bytes = delivery_timeout_seconds * _SLOWEST_BYTES_PER_SECOND
        self._max_throttle_seconds = delivery_timeout_seconds / 4
        self._progressed_at = -math.inf
        self._throttled_until = -math.inf

    def record_progress(self, now: float) -> None:
        """Record that the oldest command was acknowledged, or that a command has entered an empty queue."""
        self._progressed_at = now

    def must_wait(self, commands: int, size: int, broker: BrokerState, now: float) -> bool:
        """Return whether to wait, given the number of unacknowledged commands and their size in bytes."""
        if broker.throttle_seconds:
            self._throttled_until = max(self._throttled_until, now + broker.throttle_seconds)
        if broker.throttle_seconds > self._max_throttle_seconds:
            return True
        if size + commands * _RECORD_OVERHEAD_BYTES < self._max_bytes:
            return False

        # A long throttle can make a request time out, so a throttled client may be reconnecting.
        is_throttled = now < self._throttled_until + _SILENCE_SECONDS
        return is_throttled or (broker.is_connected and now < self._progressed_at + _SILENCE_SECONDS)
