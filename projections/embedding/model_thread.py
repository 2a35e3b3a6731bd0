"""A worker's model thread, which gives background work a lower priority."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, ParamSpec, TypeVar

_P = ParamSpec("_P")
_T = TypeVar("_T")
_QUIET_SECONDS = 0.02
"""Background work waits this long for urgent work to submit its next step."""


class ModelThread(ThreadPoolExecutor):
    """A single-thread executor, used from one event loop. Urgent work waits for at most one background step."""

    def __init__(self) -> None:
        super().__init__(1, thread_name_prefix="mnemolog-embedding")
        self._pending: set[Future[Any]] = set()
        self._has_worked = False

    def submit(self, function: Callable[_P, _T], /, *args: _P.args, **kwargs: _P.kwargs) -> Future[_T]:
        """Schedule urgent work."""
        future = super().submit(function, *args, **kwargs)
        self._pending.add(future)
        self._has_worked = True
        future.add_done_callback(self._pending.discard)
        return future

    async def run_when_idle(self, function: Callable[..., _T], *args: object) -> _T:
        """Run a step of background work, once the urgent work pauses."""
        while self._has_worked:
            self._has_worked = bool(self._pending)
            await asyncio.sleep(_QUIET_SECONDS)
        return await asyncio.wrap_future(super().submit(function, *args))
