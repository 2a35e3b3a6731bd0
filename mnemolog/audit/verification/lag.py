"""Wait briefly for a store that lags behind the log, and count the facts that it is missing.

A busy deployment always lags slightly, which should not make an audit incomplete. A stalled worker should.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

from mnemolog.audit.log_reader import Facts, pages
from mnemolog.domain.values.records import CONTROL_KEY

_POLL_SECONDS = 0.2


async def wait_until(has_caught_up: Callable[[], Awaitable[bool]], seconds: float) -> None:
    """Poll until a store has caught up, or until `seconds` have passed."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline and not await has_caught_up():  # noqa: ASYNC110 -- another process writes the store
        await asyncio.sleep(_POLL_SECONDS)


async def count_facts(log: Facts, partition: int, start: int, end: int) -> int:
    """Return the number of facts between two offsets, excluding control records and tombstones."""
    count = 0
    if start < end:
        async for page in pages(log, partition, start, end):
            count += sum(record.key != CONTROL_KEY and record.value is not None for record in page)
    return count
