"""Schedule learning jobs round-robin across tenants, and across the users of each tenant."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import TypeVar

_LOOK_AHEAD_SECONDS = 5.0
_Job = TypeVar("_Job")
Owners = Mapping[_Job, tuple[str, str]]
"""Jobs, oldest first, each with its tenant and its user."""


async def take_turns(due: Owners[_Job], find_more: Callable[[], Awaitable[Owners[_Job]]]) -> AsyncIterator[_Job]:
    """Yield each `due` job once, alternating between tenants and users. Each user's jobs stay in order.

    Jobs from `find_more` are added every few seconds, so that no one waits for someone else's backlog.
    """
    queues: dict[str, dict[str, deque[_Job]]] = {}
    seen = set[_Job]()

    def enqueue(jobs: Owners[_Job]) -> float:
        for job, (tenant, user) in jobs.items():
            if job not in seen:
                seen.add(job)
                queues.setdefault(tenant, {}).setdefault(user, deque()).append(job)
        return time.monotonic() + _LOOK_AHEAD_SECONDS

    remaining = set(due)
    look_ahead_at = enqueue(due)
    while remaining:
        if time.monotonic() >= look_ahead_at:
            look_ahead_at = enqueue(await find_more())
        job = _take_next(queues)
        remaining.discard(job)
        yield job


def _take_next(queues: dict[str, dict[str, deque[_Job]]]) -> _Job:
    tenant = next(iter(queues))
    users = queues.pop(tenant)
    user = next(iter(users))
    jobs = users.pop(user)

    job = jobs.popleft()
    if jobs:
        users[user] = jobs
    if users:
        queues[tenant] = users
    return job
