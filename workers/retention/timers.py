"""Plan the commands for due timers and grace periods. The retention worker sends them, and a dry run counts them.

The plan executes due lifecycle strategies, retires expired memories, and erases what was soft-deleted or retired
longer ago than the grace period. It spares a retired shared memory that was in the prompt of a user under a legal hold
or, with `keep_given`, in the prompt of any stored message.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from mnemolog.domain.aggregates import strategy
from mnemolog.domain.aggregates.maintenance import ExecuteStrategy, TimerTarget
from mnemolog.domain.aggregates.retirement import ExpiryTarget, RetireExpired
from mnemolog.domain.erasure.ranges import EraseRange, EraseTarget
from mnemolog.domain.ports.retention import DueTimer, HiddenRecord, RetentionIndex
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.times import SECOND

_GIVEN_CHECK_SECONDS = 3_600.0
"""How long to wait before checking again whether a shared memory must still be kept."""
_RANGE_FACTS = 20
"""The number of facts that one proposal erases. The eraser removes the rest."""
_PAGE_RECORDS = 1_000

Due = DueTimer | HiddenRecord


class TimerStep(NamedTuple):
    """One kind of due work in one partition."""

    kind: str
    until: int
    """The timestamp (µs) up to which records are due."""
    read: Callable[[int, int], Awaitable[Sequence[Due]]]
    """Takes the number of records to skip and a limit, and returns due records, oldest first."""
    make_command: Callable[[Due], Command | None]
    """Returns the command for a record, or None if the record is to be left alone."""

    def classify(self, record: Due) -> tuple[str, str]:
        """Return the tenant and the category under which a record is counted."""
        return record.tenant, f"erased {record.kind}" if isinstance(record, HiddenRecord) else self.kind

    async def list_commands(self) -> AsyncIterator[tuple[Due, Command]]:
        """Yield each due record with its command.

        Do not send the commands while iterating, as that shifts the pages.
        """
        skip = 0
        while records := await self.read(skip, _PAGE_RECORDS):
            skip += len(records)
            for record in records:
                if command := self.make_command(record):
                    yield record, command


class TimerPlan:
    """Decides which timers and grace periods are due, and which command each of them needs."""

    def __init__(self, due: RetentionIndex, rules: Rules, *, keep_given: bool) -> None:
        self._due = due
        self._rules = rules
        self._keep_given = keep_given
        self._kept_until: dict[Due, float] = {}
        """Shared memories that had to be kept are not checked again until these monotonic times."""

    def list_steps(self, as_of: int, tenant: str | None) -> Iterator[TimerStep]:
        """Yield the steps of a pass at `as_of` (µs), in order, for one tenant or for all."""
        now = time.monotonic()
        self._kept_until = {timer: until for timer, until in self._kept_until.items() if until > now}

        cutoff = as_of - self._rules.grace * SECOND
        kinds: list[tuple[str, int, Callable[[Due, int], Command | None]]] = [
            *((kind, as_of, partial(_execute_strategy, kind)) for kind in strategy.KINDS),
            ("expiry", as_of, _retire_expired),
            ("retirement", cutoff, _erase_retired),
            ("hidden", cutoff, _erase_hidden),
        ]
        for partition in range(self._due.partitions):
            for kind, until, make_command in kinds:
                read = partial(self._read, partition, kind, until)
                yield TimerStep(kind, until, read, partial(self._plan_record, make_command, tenant, until))

    def _plan_record(
        self, make_command: Callable[[Due, int], Command | None], tenant: str | None, until: int, record: Due
    ) -> Command | None:
        if record in self._kept_until or tenant not in {None, record.tenant}:
            return None
        return make_command(record, until)

    async def _read(self, partition: int, kind: str, until: int, skip: int, limit: int) -> Sequence[Due]:
        if kind == "hidden":
            return await self._due.list_hidden(partition, until, skip, limit)

        timers = await self._due.timers(partition, kind, until, skip, limit)
        if kind == "retirement":
            await self._keep_given_memories(timers)
        return timers

    async def _keep_given_memories(self, timers: Sequence[DueTimer]) -> None:
        """Postpone erasing retired shared memories that must be kept because they appeared in a user's prompt."""
        unchecked = [timer for timer in timers if timer.is_shared and timer not in self._kept_until]
        evidence: set[str] = set()
        for tenant in {timer.tenant for timer in unchecked}:
            evidence |= await self._due.find_evidence(tenant)

        for timer in unchecked:
            if timer.id in evidence or (self._keep_given and await self._due.is_given(timer.tenant, timer.id)):
                self._kept_until[timer] = time.monotonic() + _GIVEN_CHECK_SECONDS


def _execute_strategy(kind: strategy.StrategyKind, session: Due, as_of: int) -> Command:
    return ExecuteStrategy(target=TimerTarget(session=session.id, type=kind, as_of=as_of))


def _retire_expired(memory: Due, cutoff: int) -> Command:
    return RetireExpired(target=ExpiryTarget(memory=memory.id, cutoff=cutoff))


def _erase_retired(memory: Due, cutoff: int) -> Command:
    return EraseRange(target=EraseTarget(kind="memory", id=memory.id, cutoff=cutoff))


def _erase_hidden(hidden: Due, cutoff: int) -> Command | None:
    match hidden:
        case HiddenRecord(kind="session"):
            target = EraseTarget(kind="session", id=hidden.id, cutoff=cutoff, limit=_RANGE_FACTS)
        case HiddenRecord(kind="event", entry=sequence):
            target = EraseTarget(kind="session", id=hidden.id, entry=f"event/{sequence}", cutoff=cutoff)
        case HiddenRecord(kind="space"):
            target = EraseTarget(kind="contents", id=hidden.id, cutoff=cutoff, limit=_RANGE_FACTS)
        case _:
            return None  # Soft-deleted memories and owners are erased immediately, by the eraser.
    return EraseRange(target=target)
