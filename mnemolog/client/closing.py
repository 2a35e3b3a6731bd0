"""Close a client without losing any writes.

1. Running tools store their results, and queued events are sent. Only then is the transport closed.
2. A cancellation stops the caller from waiting, but closing continues.
3. If events remain unsent, NotPublished is raised. If no caller is waiting, the error is logged instead.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection
from functools import partial
from typing import Any

from mnemolog.client.lazy_outbox import LazyOutbox
from mnemolog.client.transport import Transport
from mnemolog.client.turns import ToolTasks

_log = logging.getLogger("mnemolog")
_tasks: set[asyncio.Task[None]] = set()
"""The close tasks in progress. An event loop holds only weak references to its tasks."""


def close(transport: Transport, outbox: LazyOutbox) -> None:
    """Close a client.

    If Ctrl-C interrupts this, the transport stays open so that queued events can still be sent.
    """
    _release(transport, outbox)
    outbox.report_lost()


async def aclose(transport: Transport, outbox: LazyOutbox, tools: ToolTasks) -> None:
    """Close a client once its tools finish, without blocking the event loop."""
    task = asyncio.create_task(_release_after(tools.list_awaitable(), transport, outbox))
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)

    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        task.add_done_callback(partial(_log_failures, outbox))
        raise
    outbox.report_lost()


def _release(transport: Transport, outbox: LazyOutbox) -> None:
    outbox.close()
    transport.close()


async def _release_after(tools: Collection[asyncio.Task[Any]], transport: Transport, outbox: LazyOutbox) -> None:
    try:
        if tools:
            await asyncio.wait(tools)
        await outbox.aclose()
        await transport.aclose()
    except asyncio.CancelledError:
        # Finish in a thread, because a closing event loop cancels its tasks but waits for its threads.
        await asyncio.to_thread(_release, transport, outbox)
        raise


def _log_failures(outbox: LazyOutbox, task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()):
        _log.error("cannot close the memory", exc_info=error)
    outbox.log_lost()
