"""Run a reply's tool calls, and store each result or record that the call is waiting or was skipped.

A *listed* tool is one that was passed in a list rather than a dict. In async runs, only listed tools survive
cancellation, and the synchronous ones among them run in a thread. A *look-up* is a call to mnemolog's search tool.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from itertools import islice
from typing import Any

from mnemolog.client.errors import Waiting
from mnemolog.client.models import ToolCall
from mnemolog.client.turns.awaitables import reject_awaitable, resolve
from mnemolog.client.turns.run import Run
from mnemolog.client.turns.shielding import ToolTasks
from mnemolog.domain.chat.model_apis.result_values import MOST_ELEMENTS


def run_calls(run: Run) -> None:
    """Run the turn's open calls in order, until it is stopped. Raises NoAnswer if it is edited or undone."""
    for call in run.turn.calls:
        if run.should_stop():
            return
        run.begin_call()
        run.check_step(_run_call(run, call))


def skip_calls(run: Run, *, is_stopped: bool = False) -> None:
    """Record this attempt's remaining calls as skipped."""
    for write in run.plan_skips(is_stopped=is_stopped):
        write()


def _run_call(run: Run, call: ToolCall) -> Any:
    if run.toolbox.is_look_up(call):
        return run.store_result(call, run.turn.look_up(call))
    if run.toolbox.lacks_waiting_tool(call):
        return run.attempt.send_note("skip", call)

    try:
        result = _drain(run.toolbox.bind(call)())
    except Waiting as waiting:
        return run.store_wait(call, waiting)
    except Exception as error:  # noqa: BLE001 -- it is logged, and the model is told
        result = run.toolbox.record_failure(call, error)
    return run.store_result(call, reject_awaitable(result))


async def run_calls_async(run: Run, tasks: ToolTasks) -> None:
    """The async version of `run_calls`. Once a listed tool has started, cancellation does not interrupt it."""
    for call in run.turn.calls:
        if await resolve(run.should_stop()):
            return
        run.begin_call()
        if call.name in run.toolbox.listed:
            run.check_step(await _run_shielded(run, call, tasks))
        else:
            run.check_step(await _run_call_async(run, call))


async def skip_calls_async(run: Run, *, is_stopped: bool = False) -> None:
    """Like `skip_calls`."""
    for write in run.plan_skips(is_stopped=is_stopped):
        await resolve(write())


async def _run_shielded(run: Run, call: ToolCall, tasks: ToolTasks) -> Any:
    """Run a call in its own task. If the run is cancelled meanwhile, that task also skips the later calls."""
    cancelled = asyncio.Event()

    async def finish_call() -> Any:
        stored = await _run_call_async(run, call)
        if cancelled.is_set():
            await skip_calls_async(run)
        return stored

    try:
        return await tasks.shield(finish_call(), call.name)
    except asyncio.CancelledError:
        cancelled.set()
        raise


async def _run_call_async(run: Run, call: ToolCall) -> Any:
    if run.toolbox.is_look_up(call):
        return await run.store_result(call, await run.turn.look_up(call))
    if run.toolbox.lacks_waiting_tool(call):
        return await resolve(run.attempt.send_note("skip", call))

    try:
        tool = run.toolbox.bind(call)
        may_block = call.name in run.toolbox.listed and not inspect.iscoroutinefunction(tool)
        result = await _call_in_thread(tool) if may_block else tool()
        result = await _drain_async(await resolve(result))
    except Waiting as waiting:
        return await resolve(run.store_wait(call, waiting))
    except Exception as error:  # noqa: BLE001 -- it is logged, and the model is told
        result = run.toolbox.record_failure(call, error)
    return await run.store_result(call, result)


async def _call_in_thread(tool: Callable[[], Any]) -> Any:
    """Call a tool in its own thread, because a few slow tools would exhaust the loop's small pool."""

    def call() -> Any:
        try:
            result = tool()
        except StopIteration as error:  # A future can't hold StopIteration, so awaiting it would hang.
            raise RuntimeError from error
        # Read iterators here, because a database cursor may block or be tied to this thread.
        return _read_ahead(result) if isinstance(result, Iterator) else result

    executor = ThreadPoolExecutor(1, thread_name_prefix="mnemolog-tool")
    future = executor.submit(contextvars.copy_context().run, call)
    executor.shutdown(wait=False)
    return await asyncio.wrap_future(future)


def _drain(result: Any) -> Any:
    """Consume a generator now, so that any exception is handled as a tool error."""
    return _read_ahead(result) if inspect.isgenerator(result) else result


def _read_ahead(values: Iterator[Any]) -> Iterator[Any]:
    """Consume an iterator up to one item past the storage limit, so that `add_result` can detect truncation."""
    return iter([*islice(values, MOST_ELEMENTS + 1)])


async def _drain_async(result: Any) -> Any:
    if not inspect.isasyncgen(result):
        return _drain(result)

    values = []
    async with aclosing(result):
        async for value in result:
            values.append(value)
            if len(values) > MOST_ELEMENTS:
                break
    return iter(values)
