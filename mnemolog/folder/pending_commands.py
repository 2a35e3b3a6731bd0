"""Queue commands for the log thread, prioritising users' commands over workers' proposals.

Callers wait in their own event loops, and `settle` and `fail_callers` answer them from the log thread.

1. A round takes all waiting commands and some proposals. While users are writing, it takes only a few proposals to keep
   latency low, but always some, so that background work progresses.
2. Callers answered together tend to send their next commands together, and a large round costs little more than a small
   one. After a round of several commands, the next round therefore waits briefly for more.
"""

from __future__ import annotations

import asyncio
import queue
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from mnemolog.domain.codec import decode_outcome
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Outcome
from mnemolog.domain.values.records import CommandRecord, OutcomeRecord

Settled = tuple[asyncio.AbstractEventLoop, "asyncio.Future[Any]", object]
"""An event loop, a future and its result. An Unavailable result is set as the future's exception."""


class PendingCommand(NamedTuple):
    """A command, with the futures for its offset and its outcome."""

    record: CommandRecord
    loop: asyncio.AbstractEventLoop
    appended: asyncio.Future[int] | None  # None if the caller doesn't need the offset
    outcome: asyncio.Future[Outcome]


def fail_callers(commands: Iterable[PendingCommand], reason: str) -> None:
    """Raise Unavailable in these waiting callers."""
    futures = (
        (command.loop, future)
        for command in commands
        for future in (command.appended, command.outcome)
        if future is not None
    )
    settle((loop, future, Unavailable(reason)) for loop, future in futures)


def settle(settlements: Iterable[Settled]) -> None:
    """Set the results of futures in their event loops. Each loop is woken once."""
    by_loop: dict[asyncio.AbstractEventLoop, list[Settled]] = {}
    for settlement in settlements:
        by_loop.setdefault(settlement[0], []).append(settlement)
    for loop, loop_settlements in by_loop.items():
        # If the loop is closed, nobody is waiting.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(_resolve_futures, loop_settlements)


def _resolve_futures(settlements: Iterable[Settled]) -> None:
    for _, future, result in settlements:
        if future.done():
            continue
        if isinstance(result, Unavailable):
            future.set_exception(result)
        else:
            future.set_result(result)


class PendingCallers:
    """Callers whose commands are logged but have no outcome yet."""

    def __init__(self) -> None:
        self._waiting: dict[str, deque[PendingCommand]] = {}  # by command id

    def add(self, commands: Iterable[PendingCommand]) -> None:
        """Add callers."""
        for command in commands:
            self._waiting.setdefault(command.record.headers["ce_id"], deque()).append(command)

    def answer(self, outcomes: Iterable[OutcomeRecord]) -> None:
        """Deliver outcomes, which must be in log order, to their callers."""
        settlements: list[Settled] = []
        for record in outcomes:
            waiting = self._waiting.get(record.key)
            if waiting is None:
                continue
            # Two different commands with the same id may be waiting. Each gets its own outcome, in log order.
            command = waiting.popleft()
            settlements.append((command.loop, command.outcome, decode_outcome(record)))
            if not waiting:
                del self._waiting[record.key]
        settle(settlements)

    def fail_all(self, reason: str) -> None:
        """Raise Unavailable in all waiting callers."""
        for waiting in self._waiting.values():
            fail_callers(waiting, reason)
        self._waiting.clear()


_BATCH_COMMANDS = 500
_PROPOSALS_ALONE, BESIDE = 50, 3
"""The number of proposals per round when idle, and while users are writing.

Raising the second limit to 15 tripled write latency.
"""
_WRITING_SECONDS = 1.0
"""Users are considered active for this long after their last command."""
# After a round with at least `_CROWD_COMMANDS` commands, poll for more every `_PAUSE_SECONDS`.
_CROWD_COMMANDS, _PAUSE_SECONDS = 4, 0.001


class PendingQueue:
    """A multi-producer, single-consumer queue of commands and proposals for the log thread."""

    def __init__(self) -> None:
        self._commands: queue.SimpleQueue[PendingCommand | None] = queue.SimpleQueue()
        self._proposals: deque[PendingCommand] = deque()
        self._expected_commands = 0  # the size of the last round, if it reached `_CROWD_COMMANDS`
        self._last_write_at = 0.0

    def put(self, command: PendingCommand) -> None:
        """Add a user's command."""
        self._commands.put(command)

    def propose(self, proposals: Sequence[PendingCommand]) -> None:
        """Add a worker's proposals."""
        self._proposals.extend(proposals)
        self.wake()

    def wake(self) -> None:
        """Wake up a blocked `take` call."""
        self._commands.put(None)

    @property
    def users_write(self) -> bool:
        """Whether a user has sent a command recently."""
        return time.monotonic() - self._last_write_at < _WRITING_SECONDS

    def take(self, seconds: float) -> list[PendingCommand]:
        """Wait up to `seconds` for a command, then return a batch of the queued commands and some proposals."""
        batch: list[PendingCommand] = []
        with suppress(queue.Empty):
            if not self._proposals:
                _add_command(batch, self._commands.get(timeout=seconds))
                self._wait_for_more()
            while len(batch) < _BATCH_COMMANDS:
                _add_command(batch, self._commands.get_nowait())

        self._expected_commands = len(batch) if len(batch) >= _CROWD_COMMANDS else 0
        if batch:
            self._last_write_at = time.monotonic()

        proposal_limit = BESIDE if self.users_write else _PROPOSALS_ALONE
        return batch + [self._proposals.popleft() for _ in range(min(proposal_limit, len(self._proposals)))]

    def _wait_for_more(self) -> None:
        # Wait while commands keep arriving, up to the size of the last round. One has already been taken.
        previous_count = 0
        while previous_count < (queued_count := 1 + self._commands.qsize()) < self._expected_commands:
            previous_count = queued_count
            time.sleep(_PAUSE_SECONDS)

    def take_all(self) -> Iterator[PendingCommand]:
        """Remove and yield all commands and proposals. Other threads may add more meanwhile."""
        while not self._commands.empty():
            if (command := self._commands.get_nowait()) is not None:
                yield command
        while self._proposals:
            yield self._proposals.popleft()


def _add_command(batch: list[PendingCommand], command: PendingCommand | None) -> None:
    if command is not None:
        batch.append(command)
