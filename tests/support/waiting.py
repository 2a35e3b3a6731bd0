"""Waiting for a condition. Tests poll only through `until`, or `until_async` on an event loop.

The timeout only ends a test that would hang, so it is generous: a slow machine must not reach it.
"""

from __future__ import annotations

import asyncio
import inspect
import time

_TIMEOUT = 90.0


def until(ask, pause: float = 0.05, *, accept=bool, timeout: float = _TIMEOUT, explain=None):
    """Call `ask` until its result satisfies `accept`, and return that result.

    On timeout, raises AssertionError with the last result, or with the output of `explain`.
    """
    deadline = time.monotonic() + timeout
    while not accept(answer := ask()):
        _check_deadline(deadline, answer, explain)
        time.sleep(pause)
    return answer


async def until_async(ask, pause: float = 0.02, *, accept=bool, timeout: float = _TIMEOUT, explain=None):  # noqa: ASYNC109 -- as in `until`
    """Like `until`, but without blocking the event loop. `ask` may be a coroutine function."""
    deadline = time.monotonic() + timeout
    while True:
        answer = ask()
        if inspect.isawaitable(answer):
            answer = await answer
        if accept(answer):
            return answer

        _check_deadline(deadline, answer, explain)
        await asyncio.sleep(pause)


def is_empty(answer) -> bool:
    return not answer


def _check_deadline(deadline: float, answer, explain) -> None:
    assert time.monotonic() < deadline, f"timed out: {explain() if explain else f'the last answer was {answer!r}'}"
