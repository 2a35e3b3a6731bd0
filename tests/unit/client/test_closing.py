"""Closing a client or publisher in any way either stores each queued event or reports its loss."""

import asyncio
import threading
from contextlib import suppress
from functools import partial
from unittest.mock import Mock

import anyio
import pytest

from mnemolog import AsyncMemory, AsyncPublisher, Memory, MemoryEvent, Publisher
from mnemolog.client import Unavailable
from mnemolog.client.transport import FolderTransport
from mnemolog.producers import NotPublished, over_http
from mnemolog.producers import Unavailable as ServerUnavailable
from tests.support.waiting import until

pytestmark = pytest.mark.unit
EVENTS = [MemoryEvent(user="ann", text=f"Note {number}.") for number in range(3)]
LOSS = "3 commands were not acknowledged"


@pytest.fixture(scope="module")
def open_folder(tmp_path_factory):
    arguments = {"where": tmp_path_factory.mktemp("folder"), "model": "hashing"}
    with Memory(**arguments):
        yield arguments


@pytest.fixture
def folder(open_folder, tenant):
    return open_folder | {"tenant": tenant}


@pytest.fixture
def may_send(monkeypatch):
    """Hold back all batches until the returned event is set."""
    event = threading.Event()
    deliver = over_http.BatchSender._deliver
    monkeypatch.setattr(over_http.BatchSender, "_deliver", lambda *arguments: event.wait() and deliver(*arguments))
    yield event
    event.set()


@pytest.fixture
def outage(monkeypatch):
    connection = Mock(post=Mock(side_effect=ServerUnavailable("gone")))
    monkeypatch.setattr(over_http, "ServerConnection", lambda *_: connection)
    monkeypatch.setattr(over_http, "_RETRY_TIMEOUT_SECONDS", 0)
    monkeypatch.setattr(FolderTransport, "send", Mock(side_effect=Unavailable("gone")))


async def publish(publisher):
    for event in EVENTS:
        await publisher.publish(event)


async def close_with_timeout(client):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await client.close()


async def close_in_cancelled_scope(client):
    with anyio.CancelScope() as scope:
        scope.cancel()
        await client.close()
    assert scope.cancelled_caught


@pytest.mark.parametrize("cancel_close", [close_with_timeout, close_in_cancelled_scope])
def test_a_cancelled_close_still_sends_all_events_even_if_the_loop_shuts_down(folder, may_send, cancel_close):
    client = AsyncMemory(**folder)

    async def main():
        await publish(client.publisher())
        await cancel_close(client)
        may_send.set()

    asyncio.run(main())
    with Memory(**folder) as memory:
        assert memory.count(user="ann") == len(EVENTS)
    with pytest.raises(Unavailable, match="closed"):
        asyncio.run(client.count(user="ann"))


def test_an_interrupted_close_sends_all_events(folder, may_send, monkeypatch):
    with Memory(**folder) as client:
        list(map(client.publisher().publish, EVENTS))
        with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
            patch.setattr(over_http.BatchSender, "close", Mock(side_effect=KeyboardInterrupt))
            client.close()
        may_send.set()

    with Memory(**folder) as memory:
        assert memory.count(user="ann") == len(EVENTS)


@pytest.mark.parametrize("loop_goes_on", [True, False])
def test_after_a_cancelled_close_a_tool_result_is_stored_or_its_loss_is_logged(folder, caplog, loop_goes_on):
    has_begun, may_end = asyncio.Event(), asyncio.Event()
    call = {"id": "c1", "type": "function", "function": {"name": "refund", "arguments": "{}"}}
    reply = {"choices": [{"finish_reason": "tool_calls", "message": {"role": "assistant", "tool_calls": [call]}}]}

    async def refund():
        has_begun.set()
        await may_end.wait()
        return "Paid."

    async def main():
        client = AsyncMemory(**folder)
        turn = await client.conversation("shop", user="ann").begin_turn("Refund it.")
        running = asyncio.create_task(turn.run(lambda _turn: reply, [refund]))
        await has_begun.wait()
        running.cancel()
        await close_with_timeout(client)
        if loop_goes_on:
            may_end.set()
            await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})

    asyncio.run(main())
    with Memory(**folder) as memory:
        texts = [message.text for message in memory.conversation("shop", user="ann").messages()]
    assert ("Paid." in texts) == loop_goes_on
    assert ("the tool refund was cancelled" in caplog.text) != loop_goes_on


@pytest.mark.usefixtures("outage")
@pytest.mark.parametrize("kind", ["client", "its publisher", "publisher"])
def test_a_cancelled_close_logs_lost_events_and_the_next_close_raises(folder, may_send, caplog, kind):
    client = AsyncMemory(**folder, patience=0)
    publisher = AsyncPublisher("http://mocked", token="made-up") if kind == "publisher" else client.publisher()
    closed = client if kind == "client" else publisher

    async def main():
        await publish(publisher)
        await close_with_timeout(closed)
        may_send.set()

    asyncio.run(main())
    until(lambda: caplog.text.count(LOSS) == 1)
    with pytest.raises(NotPublished, match=LOSS):
        asyncio.run(closed.close())
    asyncio.run(client.close())


@pytest.mark.usefixtures("outage")
def test_an_exception_in_the_with_block_propagates_and_lost_events_are_logged(caplog):
    def fail():
        with Publisher("http://mocked", token="made-up") as publisher:
            list(map(publisher.publish, EVENTS))
            raise KeyError

    async def fail_async():
        async with AsyncPublisher("http://mocked", token="made-up") as publisher:
            await publish(publisher)
            raise KeyError

    for program in (fail, partial(asyncio.run, fail_async())):
        caplog.clear()
        with pytest.raises(KeyError):
            program()
        assert caplog.text.count(LOSS) == 1
