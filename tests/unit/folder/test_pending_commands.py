"""The embedded log's queue batches commands that arrive together, without waiting long for more."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from mnemolog.domain.values.records import CommandRecord
from mnemolog.folder.pending_commands import PendingCommand, PendingQueue

pytestmark = pytest.mark.unit


@pytest.fixture
def loop() -> Iterator[asyncio.AbstractEventLoop]:
    """Provide an event loop for the waiting callers."""
    made = asyncio.new_event_loop()
    yield made
    made.close()


def command(loop: asyncio.AbstractEventLoop, name: str) -> PendingCommand:
    """Return a pending command."""
    return PendingCommand(CommandRecord("0", {"ce_id": name}, b"{}"), loop, None, loop.create_future())


def names(taken: list[PendingCommand]) -> str:
    """Return the commands' names, concatenated."""
    return "".join(one.record.headers["ce_id"] for one in taken)


def test_the_queue_waits_for_as_many_commands_as_the_previous_batch_had(
    loop: asyncio.AbstractEventLoop, monkeypatch: pytest.MonkeyPatch
) -> None:
    box, late = PendingQueue(), iter("bcde")
    for name in "abcde":
        box.put(command(loop, name))
    assert names(box.take(0)) == "abcde"
    monkeypatch.setattr("time.sleep", lambda _: box.put(command(loop, next(late))))
    box.put(command(loop, "a"))
    assert names(box.take(0)) == "abcde"


def test_the_queue_waits_at_most_once_for_commands_that_never_arrive(
    loop: asyncio.AbstractEventLoop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a small batch, the queue does not wait at all."""
    box = PendingQueue()
    looks: list[float] = []
    monkeypatch.setattr("time.sleep", looks.append)
    for together, looked in (("abcde", 0), ("f", 1), ("ghi", 1), ("j", 1)):
        for name in together:
            box.put(command(loop, name))
        assert names(box.take(0)) == together
        assert len(looks) == looked


def test_waking_the_queue_ends_the_wait_with_an_empty_batch(loop: asyncio.AbstractEventLoop) -> None:
    box = PendingQueue()
    box.wake()
    assert box.take(60) == []
    box.propose([command(loop, "p")])
    assert names(box.take(60)) == "p"
    assert box.take(0) == []


def test_take_all_empties_the_queue_of_commands_and_proposals(loop: asyncio.AbstractEventLoop) -> None:
    """A caller whose command stayed queued would wait for its timeout when the log stops or its disk fails."""
    box = PendingQueue()
    box.put(command(loop, "a"))
    box.propose([command(loop, name) for name in "pqr"])
    box.put(command(loop, "b"))
    assert names(list(box.take_all())) == "abpqr"
    assert box.take(0) == []
