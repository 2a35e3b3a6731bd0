"""Adapt the size of a sequencer's batches to the rate at which the log accepts them.

Under a Kafka quota, a large batch can take longer than the transaction timeout. The broker then aborts the transaction,
and would abort every retry of the same batch.
"""

from __future__ import annotations

BATCH = 500  # the most commands in one transaction
_FAST_SECONDS = 2.0
_SLOW_SECONDS = 15.0
"""Commits slower than this reduce the batch size. It is half of Kafka's transaction timeout, to avoid aborts."""


class BatchLimit:
    """Limits the number of commands in a partition's next transaction. The limit survives restarts of the loop."""

    def __init__(self) -> None:
        self.commands = BATCH
        self.failures = 0
        """The number of failed transactions since the limit was last at its maximum."""

    def record_failure(self, commands: int) -> None:
        """Shrink the limit after a failed batch. The step is large, because each attempt may cost a timeout."""
        if commands:
            self.commands = max(1, commands // 4)
            self.failures += 1

    def record_commit(self, commands: int, seconds: float) -> None:
        """Grow the limit after a fast commit. The step is small, because a quota allows short bursts."""
        if seconds < _FAST_SECONDS:
            self.commands = min(BATCH, self.commands + self.commands // 4 + 1)
        elif seconds > _SLOW_SECONDS and commands:
            self.commands = max(1, commands // 2)
        if self.commands == BATCH:
            self.failures = 0
