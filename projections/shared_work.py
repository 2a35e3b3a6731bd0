"""Share intermediate results between the searches for one context.

Results are discarded when the searches end, since a query may contain text that is later erased.

Without sharing, a context for a long question over long answers takes about 10% more CPU time. Short questions over
short messages gain nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

_T = TypeVar("_T")


@dataclass(slots=True)
class _Work:
    results: dict[Hashable, Any] | None = field(default_factory=dict)


_work = ContextVar[_Work | None]("work", default=None)


@contextmanager
def share_work() -> Iterator[None]:
    """Cache the results of `compute_once` for the duration of the block, including in tasks that it starts."""
    work = _Work()
    token = _work.set(work)
    try:
        yield
    finally:
        work.results = None  # Clear the results explicitly, because background tasks may keep the context alive.
        _work.reset(token)


def compute_once(key: Hashable, compute: Callable[[], _T]) -> _T:
    """Return the shared result for a key, computing it if needed. The caller must not modify the result."""
    work = _work.get()
    results = work.results if work else None
    if results is None:
        return compute()
    if key not in results:
        results[key] = compute()
    return cast("_T", results[key])
