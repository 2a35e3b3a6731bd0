"""Helpers shared by the adapters: opening a memory, JSON conversion, batching and lookups."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import re
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from typing import Any, TypeVar

from pydantic_core import to_jsonable_python

from mnemolog.client import AsyncMemory, Entry, Invalid, Memory, NotFound
from mnemolog.client.asynchronous import borrow_memory
from mnemolog.domain.chat.model_apis.calls import format_call
from mnemolog.domain.chat.model_apis.results import measure_json

T = TypeVar("T")
R = TypeVar("R")
MAX_HITS = 100
CONCURRENCY = 32
CUT_SUFFIX = " […]"
CUT_LENGTH = 2_000
"""`fit_text` truncates an oversized text to this many characters, and appends `CUT_SUFFIX`."""
_ITEM_BYTES = 1_000_000
"""The limit for text and metadata combined. The rest of an item's 1 MiB is reserved for names."""
_REQUEST_BYTES = 3 << 20
_LONGEST_REF = 100
_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class NotJson(Invalid, TypeError):
    """A value cannot be converted to JSON. This is a TypeError, as in the frameworks' own stores."""

    def __init__(self, cause: object) -> None:
        super().__init__(f"only JSON-serializable values can be stored: {cause}")


def open_memory(
    memory: Memory | AsyncMemory | str | os.PathLike[str] | None, token: str | None
) -> tuple[AsyncMemory, bool]:
    """Return an async client for `memory`, and whether the adapter is responsible for closing it."""
    if isinstance(memory, Memory):
        return borrow_memory(memory), False
    if isinstance(memory, AsyncMemory):
        return memory, False
    return AsyncMemory(memory, token=token), True


def to_json_values(value: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a mapping's datetimes, UUIDs, dataclasses and models to JSON values. Raises NotJson."""
    try:
        return dict(json.loads(json.dumps(dict(value), default=to_jsonable_python)))
    except (TypeError, ValueError, RecursionError) as error:
        raise NotJson(error) from None


def split_batches(messages: Iterable[T], most: int) -> Iterator[list[T]]:
    """Yield batches of up to `most` messages that each fit in one request."""
    batch: list[T] = []
    room = _REQUEST_BYTES
    for message in messages:
        size = measure_json(message)
        if batch and (size > room or len(batch) == most):
            yield batch
            batch = []
            room = _REQUEST_BYTES
        batch.append(message)
        room -= size
    if batch:
        yield batch


def make_ref(identifier: str) -> str:
    """Convert a framework's message id to a ref, hashing it if it is too long."""
    return identifier if len(identifier) <= _LONGEST_REF else hashlib.sha256(identifier.encode()).hexdigest()


def describe_call(identifier: str | None, name: str | None, arguments: object) -> dict[str, Any]:
    """Format a tool call for a message's `tool_calls` list."""
    return format_call({"id": identifier or "", "name": name or "", "arguments": dump_json(arguments)})


def dump_json(value: object) -> str:
    """Serialise a tool call's arguments as JSON, converting unsupported objects to strings."""
    convert = partial(to_jsonable_python, bytes_mode="base64", fallback=str)
    return repair_text(json.dumps(value, ensure_ascii=False, skipkeys=True, default=convert))


def repair_text(text: str) -> str:
    """Replace lone surrogates, which cannot be stored. A truncated text may end with one."""
    return text.encode(errors="replace").decode()


def fit_text(text: str, original: object) -> str:
    """Truncate the searchable text if it won't fit in one item alongside `original`."""
    fits = len(text) <= CUT_LENGTH or measure_json([text, original]) <= _ITEM_BYTES
    return repair_text(text if fits else text[:CUT_LENGTH] + CUT_SUFFIX)


def is_id(key: str) -> bool:
    """Return whether a key looks like a memory id."""
    return _ID.fullmatch(key) is not None


@contextmanager
def suppress_spent_key() -> Iterator[None]:
    """Ignore the error for a write whose idempotency key was already used.

    Keys are derived from the framework's ids, so the write was stored earlier and may since have been erased.
    """
    try:
        yield
    except Invalid as error:
        if "Idempotency-Key" not in str(error):
            raise


async def find_by_key(memory: AsyncMemory, user: str, agent: str, key: str) -> Entry | None:
    """Return the memory with this key, if there is one."""
    return next(iter(await memory.list(user=user, agent=agent, key=key, limit=1)), None)


async def find_by_id(memory: AsyncMemory, user: str, agent: str, identifier: str) -> Entry | None:
    """Return the memory with this id, if it belongs to this user and agent."""
    if is_id(identifier):
        with suppress(NotFound):
            entry = await memory.get(identifier)
            return entry if (entry.user, entry.agent) == (user, agent) else None
    return None


async def iter_entries(
    memory: AsyncMemory, user: str, agent: str, where: Mapping[str, Any] | None = None
) -> AsyncIterator[Entry]:
    """Yield memories, oldest first, skipping those that record a request to forget something.

    Pages start small, as most callers need only a few.
    """
    after = None
    limit = 16
    while True:
        page = await memory.list(user=user, agent=agent, where=where, limit=limit, after=after)
        for entry in page:
            if entry.id not in page.retracted:
                yield entry
        if page.next is None:
            return
        after = page.next
        limit = min(8 * limit, 1_000)


async def remove_entry(memory: AsyncMemory, entry: Entry, *, retire: bool) -> None:
    """Erase or retire a memory. Do nothing if it is already gone."""
    with suppress(NotFound):
        await (memory.retire(entry.id) if retire else memory.delete(entry.id))


async def map_concurrently(call: Callable[[T], Awaitable[R]], items: Sequence[T]) -> list[R]:
    """Call `call` on the items in concurrent batches, and return the results in order.

    An error is raised only after its whole batch has finished.
    """
    results = []
    for start in range(0, len(items), CONCURRENCY):
        for result in await asyncio.gather(*map(call, items[start : start + CONCURRENCY]), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
            results.append(result)
    return results


def run_blocking(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on a long-lived background loop, so that connections stay open, and wait for the result."""
    future = asyncio.run_coroutine_threadsafe(work, _start_loop(os.getpid()))
    try:
        return future.result()
    finally:
        future.cancel()  # after Ctrl-C


@cache
def _start_loop(_pid: int) -> asyncio.AbstractEventLoop:
    """Start a background event loop. It is cached by pid, because a forked process does not inherit the thread."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="mnemolog-adapters", daemon=True).start()
    return loop
