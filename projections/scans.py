"""Evaluate callers' conditions so that one tenant's scans do not delay another tenant's requests.

1. Each tenant runs only one piece of scanning work at a time, so starting many scans at once causes no more load than
   one.
2. Expensive work runs in a separate thread, so that it blocks neither the event loop nor the shared thread pool that
   exports and searches use.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Any, TypeVar
from weakref import WeakValueDictionary

from mnemolog.domain.ports.storage import Match, Row
from mnemolog.domain.values.conditions import Condition
from mnemolog.projections.stores.matching import fits, read_metadata

_INLINE_COST = 1 << 15
"""The largest scan that runs on the event loop, measured in bytes times comparisons.

For smaller scans, starting a thread would cost more than it saves.
"""
_T = TypeVar("_T")
_turns: WeakValueDictionary[tuple[asyncio.AbstractEventLoop, str], asyncio.Lock] = WeakValueDictionary()


def take_turn(where: Condition | None) -> AbstractAsyncContextManager[Any]:
    """Return the lock that lets the condition's tenant run only one scan at a time. It is not reentrant.

    If there is no condition, or it has no tenant, the result is a context manager that does nothing.
    """
    if where is None or where.tenant is None:
        return nullcontext()
    return _turns.setdefault((asyncio.get_running_loop(), where.tenant), asyncio.Lock())


async def evaluate(where: Condition | None, size: int, work: Callable[[], _T]) -> _T:
    """Run `work`, which applies a condition to `size` bytes of JSON."""
    if _is_cheap(where, size):
        return work()
    async with take_turn(where):
        return await evaluate_in_turn(where, size, work)


async def evaluate_in_turn(where: Condition | None, size: int, work: Callable[[], _T]) -> _T:
    """Run `work` like `evaluate`, for a caller that already holds the tenant's scan lock (see `take_turn`)."""
    if _is_cheap(where, size):
        return work()
    thread = ThreadPoolExecutor(1, "mnemolog-scan")
    running = asyncio.get_running_loop().run_in_executor(thread, work)
    thread.shutdown(wait=False)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        # A thread cannot be cancelled, so wait for it to finish before the caller releases the tenant's scan lock or
        # any other lock.
        await asyncio.wait([running])
        raise


async def check_metadata(where: Condition | None, rows: Sequence[Mapping[str, Any] | None]) -> list[bool]:
    """Test each memory or message against a metadata condition. The result is False for a missing row."""

    def check() -> list[bool]:
        return [row is not None and (where is None or where.holds(read_metadata(row))) for row in rows]

    return await evaluate(where, _measure_metadata(filter(None, rows)), check)


async def check_matches(matches: Sequence[Match], rows: Sequence[Row]) -> list[bool]:
    """Test each row against a store's filters, and return one boolean per row."""
    return await evaluate(find_where(matches), _measure_metadata(rows), lambda: [fits(row, matches) for row in rows])


def find_where(matches: Iterable[Match]) -> Condition | None:
    """Return the caller's condition among a store's filters, if there is one."""
    return next((match.condition for match in matches if match.condition and match.condition.tenant is not None), None)


def _is_cheap(where: Condition | None, size: int) -> bool:
    return where is None or size * where.size <= _INLINE_COST


def _measure_metadata(rows: Iterable[Mapping[str, Any]]) -> int:
    return sum(len(row.get("metadata") or "{}") for row in rows)
