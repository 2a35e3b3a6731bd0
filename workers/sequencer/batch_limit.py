"""Adapt the size of a sequencer's batches to the rate at which the log accepts them.

Under a Kafka quota, a large batch can take longer than the transaction timeout. The broker then aborts the transaction,
and would abort every retry of the same batch.

Commits are also slow or fail while a broker restarts, whatever their size. Tiny batches would then let the backlog
grow, so the limit has a floor in bytes. Only a series of setbacks, as under a low quota, takes it below the floor.
"""

from __future__ import annotations

from typing import NamedTuple

BATCH = 500  # the most commands in one transaction
_FLOOR_BYTES = 64 << 10
_SETBACKS_AT_FLOOR = 2
"""How many failures in a row, or slow commits of full batches in a row, respect the floor."""
_FAST_SECONDS = 5.0
"""Commits faster than this increase the batch size. Even a batch of twice the size would then not be slow."""
_SLOW_SECONDS = 15.0
"""Commits slower than this reduce the batch size. It is half of Kafka's transaction timeout, to avoid aborts."""


class BatchSize(NamedTuple):
    """The number of commands in a transaction, and their total size."""

    commands: int
    size: int


class BatchLimit:
    """Limits the number of commands in a partition's next transaction. The limit survives restarts of the loop."""

    def __init__(self) -> None:
        self.commands = BATCH
        self.failures = 0
        """The number of failed transactions since the limit was last at its maximum."""
        self._failures_in_a_row = self._slow_in_a_row = 0

    def record_failure(self, batch: BatchSize) -> None:
        """Shrink the limit after a failed batch. The step is large, because each attempt may cost a timeout."""
        if batch.commands:
            self.failures += 1
            self._failures_in_a_row += 1
            floor = _find_floor(batch) if self._failures_in_a_row <= _SETBACKS_AT_FLOOR else 1
            self._shrink(max(batch.commands // 4, floor))

    def record_commit(self, batch: BatchSize, seconds: float) -> None:
        """Grow the limit after a fast commit. The step is small, because a quota allows short bursts."""
        self._failures_in_a_row = 0
        is_full_and_slow = seconds > _SLOW_SECONDS and batch.commands >= self.commands
        self._slow_in_a_row = self._slow_in_a_row + 1 if is_full_and_slow else 0

        if seconds < _FAST_SECONDS:
            self.commands = min(BATCH, self.commands + self.commands // 4 + 1)
        elif seconds > _SLOW_SECONDS and batch.commands:
            floor = _find_floor(batch) if self._slow_in_a_row <= _SETBACKS_AT_FLOOR else 1
            self._shrink(max(batch.commands // 2, floor))
        if self.commands == BATCH:
            self.failures = 0

    def _shrink(self, commands: int) -> None:
        self.commands = min(self.commands, commands)


def _find_floor(batch: BatchSize) -> int:
    """Return how many commands like these make up the floor."""
    return max(1, _FLOOR_BYTES * batch.commands // max(batch.size, 1))
