"""Pydantic models in bodies and metadata are stored whole, by `Memory` and by both publishers."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from typing import Any

import pytest
from langchain_core.messages import AIMessage, BaseMessage, ToolMessage
from pydantic import BaseModel, HttpUrl, SecretStr, create_model

from mnemolog import AsyncMemory, Memory, MemoryEvent, SessionEvent, TurnEvent, producers
from mnemolog.client.errors import Invalid

pytestmark = pytest.mark.unit


class Priority(Enum):
    HIGH = "high"


class Ticket(BaseModel):
    assignee: str | None = "triage"
    price: Decimal = Decimal("0.10")
    counts: dict[Priority, int] = {Priority.HIGH: 1}
    tags: set[str] = {"b", "c", "a"}
    link: HttpUrl = HttpUrl("https://example.com/7")
    opened: datetime = datetime(2026, 1, 2, tzinfo=UTC)


class AgentState(BaseModel):
    messages: list[BaseMessage]


@dataclass
class Escalation:
    ticket: Ticket


TICKET = Ticket(assignee=None)
STORED_TICKET = {
    "assignee": None,
    "price": "0.10",
    "counts": {"high": 1},
    "tags": ["a", "b", "c"],
    "link": "https://example.com/7",
    "opened": "2026-01-02T00:00:00+00:00",
}
REPLY = AIMessage("Done.", id="run-1", usage_metadata={"input_tokens": 1, "output_tokens": 2, "total_tokens": 3})
RESULT = ToolMessage("ok", tool_call_id="c1", artifact={"rows": [1, None]})
OBJECTS = {
    "ticket": TICKET,
    "reply": REPLY,
    "state": AgentState(messages=[RESULT]),
    "dict": REPLY.model_dump(),
    "dataclass": Escalation(TICKET),
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("objects")


@pytest.fixture(scope="module")
def memory(folder):
    with Memory(folder, model="hashing") as memory:
        yield memory


def assert_whole(stored):
    assert stored["ticket"] == STORED_TICKET
    assert stored["reply"].items() >= (REPLY.model_dump() | {"role": "assistant", "tool_call_id": None}).items()
    assert stored["state"]["messages"][0].items() >= RESULT.model_dump().items()
    assert stored["dataclass"] == {"ticket": STORED_TICKET}
    assert stored["dict"] == REPLY.model_dump()


def test_a_session_and_both_publishers_store_the_same_body(memory, folder):
    where, content = {"user": "ida", "session": "desk"}, {"type": "seen", "body": OBJECTS}
    event = SessionEvent(**where, **content)
    data_model = create_model("Data", user=str, session=str, type=str, body=Any)

    async def publish_asynchronously():
        async with AsyncMemory(folder, model="hashing") as client, client.publisher() as publisher:
            await publisher.publish(event)

    session = memory.session("desk", user="ida")
    session.add("seen", OBJECTS)
    session.add_many([content])
    asyncio.run(publish_asynchronously())
    with memory.publisher() as publisher:
        publisher.publish(event)
        publisher.publish([event])
        publisher.publish("events.add.v1", data_model(**where, **content))
        publisher.publish("events.add-many.v1", {**where, "events": [content]})
        part = {"session": "desk", "agent": "a", **content}
        publisher.publish("session.add-event.v1", {"target": {"user": "ida"}, "parts": [part]})

    bodies = [stored.body for stored in session.events()]
    assert_whole(bodies[0])
    assert bodies == bodies[:1] * 8


def test_the_metadata_of_memories_and_messages_is_stored_whole(memory):
    message = {"role": "user", "text": "Hi", "metadata": OBJECTS}
    chat = memory.conversation("chat", user="bob")
    chat.add_many([message])
    memory.add("one", user="bob", metadata=OBJECTS)
    with memory.publisher() as publisher:
        publisher.publish(MemoryEvent(user="bob", text="two", metadata=OBJECTS))
        publisher.publish(MemoryEvent(agent="assistant", user="bob", text="three", metadata=OBJECTS))
        publisher.publish(TurnEvent(user="bob", conversation="chat", messages=[message]))

    stored = [item.metadata for item in (*memory.list(user="bob"), *chat.messages())]
    assert_whole(stored[0])
    assert stored == stored[:1] * 5


def test_a_pydantic_model_is_accepted_as_an_event_body(memory):
    session = memory.session("whole", user="ida")
    session.add("seen", TICKET)
    with memory.publisher() as publisher:
        publisher.publish(SessionEvent(user="ida", session="whole", type="seen", body=TICKET))
    assert [event.body for event in session.events()] == [STORED_TICKET] * 2


@pytest.mark.parametrize(
    "value", [float("nan"), SecretStr("x"), iter([1]), object(), b"\xff"], ids=lambda value: type(value).__name__
)
def test_a_pydantic_model_that_cannot_be_fully_serialized_is_rejected(memory, value):
    body = {"box": create_model("Box", value=Any)(value=value)}
    with pytest.raises(Invalid, match="box"):
        memory.session("refused", user="ida").add("seen", body)
    with memory.publisher() as publisher, pytest.raises(producers.Invalid, match="box"):
        publisher.publish(SessionEvent(user="ida", session="refused", type="seen", body=body))


class Budget(BaseModel, frozen=True):
    currency: str = "EUR"
    limit: float = float("inf")


@pytest.mark.parametrize("value", [Budget(), {Budget(limit=1)}], ids=["an unsupported default", "a set of models"])
def test_a_publisher_refuses_an_unsupported_object_instead_of_stripping_it(memory, value):
    fields = {"budget": value}
    events = [
        SessionEvent(user="eve", session="refused", type="seen", body=fields),
        [SessionEvent(user="eve", session="refused", type="seen", body=fields)],
        MemoryEvent(user="eve", text="one", metadata=fields),
        TurnEvent(user="eve", conversation="chat", messages=[{"role": "user", "text": "Hi", "metadata": fields}]),
    ]
    with memory.publisher() as publisher:
        for event in events:
            with pytest.raises(producers.Invalid, match="JSON"):
                publisher.publish(event)
