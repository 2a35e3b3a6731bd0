"""One thread advances a watermark, and others wait for it on their own loops without polling."""

from __future__ import annotations

import asyncio
import threading

import pytest

from mnemolog.process.watermark import Watermark

pytestmark = pytest.mark.unit


def test_waiting_for_a_reached_position_returns_at_once() -> None:
    progress = Watermark()
    assert progress.at == -1
    progress.advance(5)
    progress.advance(3)
    assert progress.at == 5
    for target in (0, 5):
        assert asyncio.run(progress.wait_for(target, 0))


def test_a_wait_that_times_out_returns_false_and_removes_its_waiter() -> None:
    progress = Watermark()
    assert not asyncio.run(progress.wait_for(1, 0.01))
    assert progress._waiters == []
    progress.advance(1)


def test_waiters_are_woken_from_another_thread() -> None:
    progress = Watermark()

    async def told() -> None:
        waiting = [(n, asyncio.create_task(progress.wait_for(n, 60))) for n in (3, 1, 2, 1)]
        await asyncio.sleep(0)
        assert len(progress._waiters) == len(waiting)
        for at in (1, 2, 3):
            await asyncio.to_thread(progress.advance, at)
            assert all(await asyncio.gather(*(task for target, task in waiting if target <= at)))
            assert not any(task.done() for target, task in waiting if target > at)

    asyncio.run(told())
    assert progress._waiters == []


def test_a_waiter_with_a_closed_loop_does_not_block_other_waiters() -> None:
    progress = Watermark()
    loop = asyncio.new_event_loop()
    task = loop.create_task(progress.wait_for(1, 60))
    loop.run_until_complete(asyncio.sleep(0))
    waiting = list(progress._waiters)
    task.cancel()
    loop.run_until_complete(asyncio.gather(task, return_exceptions=True))
    loop.close()
    progress._waiters = waiting

    async def told() -> bool:
        threading.Timer(0.02, progress.advance, [1]).start()
        return await progress.wait_for(1, 5)

    assert asyncio.run(told())


def test_a_cancelled_waiter_is_removed() -> None:
    progress = Watermark()

    async def told() -> None:
        task = asyncio.create_task(progress.wait_for(1, 60))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    asyncio.run(told())
    assert progress._waiters == []
