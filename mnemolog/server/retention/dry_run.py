"""Count the commands of the retention worker's `TimerPlan` without sending them.

No sequencer is involved in a dry run, so the views are used to predict which commands a legal hold would block.
"""

from __future__ import annotations

from collections import Counter

from mnemolog.domain.erasure.hold import find_deletion_target
from mnemolog.domain.ports.retention import SweptCounts, cutoff_of
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.sharing import SHARED
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import stream
from mnemolog.projections.person_records import PersonRecords, RecordFinder
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.service.erasure.holds import Holds, name_holders
from mnemolog.workers.retention.timers import TimerPlan


async def count_plan(
    plan: TimerPlan, store: Store, holds: Holds, as_of: int, tenant: str | None
) -> tuple[SweptCounts, SweptCounts]:
    """Count the commands that a sweep at `as_of` (µs) would send, split into accepted and blocked by holds."""
    finder = RecordFinder(store)
    holds_by_tenant: dict[str, dict[str, PersonRecords]] = {}
    accepted = Counter[tuple[str, str]]()
    blocked = Counter[tuple[str, str]]()

    for step in plan.list_steps(as_of, tenant):
        async for record, command in step.list_commands():
            if record.tenant not in holds_by_tenant:
                holds_by_tenant[record.tenant] = await holds.find_records(record.tenant)
            under_hold = holds_by_tenant[record.tenant]

            memory = await finder.read_row(record.id, stream(record.tenant, "memory", record.id))
            if memory and memory["invoker"] not in under_hold and await _is_swept(store, record.tenant, memory, as_of):
                continue
            counts = blocked if _is_blocked(command, memory, under_hold) else accepted
            counts[step.classify(record)] += 1
    return accepted, blocked


async def _is_swept(store: Store, tenant: str, memory: Row, as_of: int) -> bool:
    due = StoreRetentionIndex(store)
    policy = await due.policy(tenant)
    cutoff = cutoff_of(policy, "memories", as_of) if policy else None
    if cutoff is None or memory["created"] >= cutoff:
        return False
    return memory["invoker"] != SHARED or memory["id"] not in await due.find_evidence(tenant)


def _is_blocked(command: Command, memory: Row | None, under_hold: dict[str, PersonRecords]) -> bool:
    match find_deletion_target(command) if command.DELETES == "target" else None:
        case "memory", _:
            return memory is not None and memory["invoker"] in under_hold
        case "space", space:
            return bool(name_holders(under_hold, PersonRecords(spaces={space})))
        case "session", session:
            return bool(name_holders(under_hold, PersonRecords(sessions={session: ""})))
        case _:
            return False
