"""A program's functions may be `async def` in an `AsyncTurn`, and must not be in a `Turn`."""

from __future__ import annotations

import inspect
from typing import Any

from mnemolog.client.errors import Invalid

_NEEDS_ASYNC = "an `async def` function requires AsyncMemory and `await turn.run(…)`"


def check_synchronous(*functions: object) -> None:
    """Raise Invalid if a function would have to be awaited."""
    if any(map(inspect.iscoroutinefunction, functions)) or any(map(inspect.isasyncgenfunction, functions)):
        raise Invalid(_NEEDS_ASYNC)


async def resolve(value: Any) -> Any:
    """Return a function's result, after awaiting it if it is awaitable."""
    return await value if inspect.isawaitable(value) else value


def reject_awaitable(value: Any) -> Any:
    """Return a function's result. Raises Invalid for a coroutine, as a lambda around an `async def` returns it."""
    if inspect.iscoroutine(value):
        value.close()
        raise Invalid(_NEEDS_ASYNC)
    return value
