"""Handle a program's `async def` functions, which `AsyncTurn` allows and `Turn` does not."""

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
    """Return a function's result, awaiting it if necessary."""
    return await value if inspect.isawaitable(value) else value


def reject_awaitable(value: Any) -> Any:
    """Return `value`. Raises Invalid if it is a coroutine, for example from a lambda that wraps an async function."""
    if inspect.iscoroutine(value):
        value.close()
        raise Invalid(_NEEDS_ASYNC)
    return value
