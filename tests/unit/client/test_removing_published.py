"""A removal covers the events that the same client has published before it, even if they were still queued."""

import asyncio
import time

import pytest

from mnemolog import AsyncMemory, Memory, MemoryEvent, SessionEvent, TurnEvent
from mnemolog.client.publishing import _ClientConnection

pytestmark = pytest.mark.unit
CLICK = SessionEvent(user="eve", session="clicks", type="click")
TURN = TurnEvent(user="eve", conversation="chat", messages=[{"role": "user", "text": "My PIN is 4711."}])
NOTE = MemoryEvent(user="eve", text="Her PIN is 4711.")


@pytest.fixture(autouse=True)
def slow_sender(monkeypatch):
    post = _ClientConnection.post

    def post_late(*arguments, **options):
        time.sleep(0.3)
        return post(*arguments, **options)

    monkeypatch.setattr(_ClientConnection, "post", post_late)


@pytest.mark.parametrize(
    ("event", "remove"),
    [
        (CLICK, lambda memory: memory.forget(user="eve")),
        (CLICK, lambda memory: memory.for_user("eve").forget()),
        (CLICK, lambda memory: memory.session("clicks", user="eve").delete()),
        (TURN, lambda memory: memory.conversation("chat", user="eve").delete()),
        (NOTE, lambda memory: memory.plan_erasure(user="eve", containing="4711").apply()),
    ],
    ids=["user", "view", "session", "conversation", "plan"],
)
def test_guarantee_7_a_removal_covers_the_clients_queued_events(tmp_path, event, remove):
    with Memory(tmp_path, model="hashing") as memory:
        with memory.publisher() as publisher:
            publisher.outcome(publisher.publish(event))
            publisher.publish(event)
            remove(memory)
        assert not [*memory.events(user="eve"), *memory.conversations(user="eve"), *memory.list(user="eve")]


def test_guarantee_7_an_asynchronous_forget_covers_the_clients_queued_events(tmp_path):
    async def main():
        async with AsyncMemory(tmp_path, model="hashing") as memory:
            await memory.add("Likes tea.", user="eve")
            async with memory.publisher() as publisher:
                await publisher.publish(CLICK)
                assert (await memory.forget(user="eve")).done
            assert not await memory.events(user="eve")

    asyncio.run(main())
