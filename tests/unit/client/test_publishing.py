"""`Memory.publisher()` publishes as its client, to a folder or a server, and `wait_visible` waits for positions."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from unittest.mock import Mock
from uuid import UUID

import pytest

from mnemolog import AsyncMemory, AsyncPublisher, Memory, MemoryEvent, Publisher, TurnEvent
from mnemolog.client import Invalid, NotAllowed, Unavailable
from mnemolog.domain.erasure.ranges import Erase, ThingTarget
from mnemolog.gateway import writes
from mnemolog.producers import Invalid as InvalidArgument
from mnemolog.producers import NotPublished, Reason
from tests.support.publishing import FakeTransport
from tests.support.served_folder import serve_folder
from tests.support.waiting import until

pytestmark = pytest.mark.unit
FOR_OPERATORS = Erase(target=ThingTarget(kind="memory", id="01a1ee87-3225-8d15-88a0-69c642f62c9f"))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serve_folder(tmp_path_factory.mktemp("served") / "data") as url:
        yield {"where": url}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Keep a folder open, so that each test's own client opens fast."""
    arguments = {"where": tmp_path_factory.mktemp("folder"), "model": "hashing", "tenant": "acme"}
    with Memory(**arguments):
        yield arguments


@pytest.fixture(params=["folder", "server"])
def place(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def memory(place):
    with Memory(**place) as opened:
        yield opened


@pytest.fixture
def user(tenant):
    return f"user-{tenant}"


def say(user, text, conversation="chat"):
    return TurnEvent(user=user, conversation=conversation, messages=[{"role": "user", "text": text}])


def read_chat(memory, user, conversation="chat"):
    return [message.text for message in memory.conversation(conversation, user=user).messages()]


def test_guarantee_5_a_read_after_an_outcome_shows_the_winner_of_a_conflict(memory, user):
    publisher = memory.publisher()
    created = datetime(2025, 5, 4, tzinfo=UTC)
    cities = ["Oslo", "Oslo", "Bergen"]
    events = [MemoryEvent(user=user, key="home", text=city, expected=0, created=created) for city in cities]

    receipts = [publisher.publish(event, key=event.text) for event in events]
    won, retried, lost = [outcome.result for outcome in publisher.outcomes(receipts)]

    assert (won.repeated, retried.repeated, retried.facts) == (False, True, won.facts)
    assert lost.reason is Reason.VERSION_MISMATCH
    assert [(entry.text, entry.created) for entry in memory.list(user=user)] == [("Oslo", created)]


def test_guarantee_3_a_retry_is_stored_once_with_any_kind_of_key(memory, user):
    publisher = memory.publisher()
    keys = [0, 1, -1, "first", UUID(int=0)]
    for key in keys * 2:
        publisher.outcome(publisher.publish(say(user, f"Message {key}"), key=key))
    assert read_chat(memory, user) == [f"Message {key}" for key in keys]


def test_guarantee_4_an_outcomes_timestamp_works_as_a_precondition_for_updating_an_event(memory, user):
    publisher = memory.publisher()

    def get_fact(receipt):
        return publisher.outcome(receipt).result.facts[0]

    space = {"user": user, "space_id": get_fact(publisher.create_space(user=user)).subject}
    session = space | {"session_id": get_fact(publisher.create_session(**space, participant=user)).subject}
    event = {"body": {"content": "Hello"}, "emitter": {"type": "user", "id": user}}
    appended = get_fact(publisher.append_events(**session, events=[event]))

    change = {"sequence_id": 0, "body": {"content": "Hi"}, "created_at": appended.time}
    won, lost = publisher.outcomes([publisher.update_events(**session, changes=[change]) for _ in range(2)])
    assert (len(won.result.facts), lost.result.reason) == (1, Reason.STALE_EVENT)


def test_an_outcomes_timestamp_works_as_the_as_of_time_of_a_search(memory, user):
    publisher = memory.publisher()
    (fact,) = publisher.outcome(publisher.publish(MemoryEvent(user=user, text="Lives in Oslo."))).result.facts
    memory.update(fact.subject, text="Lives in Bergen.")

    assert [hit.text for hit in memory.search("Lives", user=user, as_of=fact.time)] == ["Lives in Oslo."]


def test_an_event_is_sent_without_a_flush_as_the_clients_tenant_and_actor(folder, user):
    with Memory(**folder) as memory, Memory(**folder | {"tenant": "other"}) as stranger:
        memory.publisher().publish(MemoryEvent(user=user, text="Likes tea."))
        (entry,) = until(lambda: memory.list(user=user))
        memory.update(entry.id, text="Likes coffee.")

        published, updated = memory.history(entry.id)
        assert published.actor == updated.actor
        assert not stranger.list(user=user)


def test_closing_the_client_flushes_each_threads_events_in_order(memory, place, user):
    chats, texts = ["a", "b", "c"], [str(number) for number in range(20)]
    with Memory(**place) as client, ThreadPoolExecutor() as pool:
        publisher = client.publisher()
        list(pool.map(lambda chat: [publisher.publish(say(user, text, chat)) for text in texts], chats))

    assert [read_chat(memory, user, chat) for chat in chats] == [texts] * len(chats)
    for call in (client.publisher, lambda: publisher.publish(say(user, "Too late"))):
        with pytest.raises(Unavailable, match="closed"):
            call()


def test_a_forbidden_command_fails_alone_and_is_reported_by_close_at_the_latest(memory, user):
    forbidden = memory.publisher().publish(FOR_OPERATORS)
    with memory.publisher() as other:
        other.publish(say(user, "Hello"))

    assert read_chat(memory, user) == ["Hello"]
    with pytest.raises(NotAllowed, match="operators"):
        forbidden.placed()
    with pytest.raises(NotPublished) as raised:
        memory.close()
    assert raised.value.receipts == (forbidden,)


def test_a_published_deletion_is_gone_from_the_files_once_its_client_closes(folder, user):
    with Memory(**folder) as memory:
        memory.publisher().delete_memory(memory_id=memory.add("The code is quokka.", user=user).id)

    assert not [file for file in folder["where"].glob("mnemolog.db*") if b"quokka" in file.read_bytes()]


@pytest.mark.parametrize("role", ["holder", "guest"])
def test_a_program_that_ends_at_once_loses_nothing(folder, tmp_path, user, role):
    arguments = folder | {"where": str(tmp_path if role == "holder" else folder["where"])}
    program = f"from mnemolog import *; Memory(**{arguments}).publisher().publish({say(user, 'Bye')!r})"
    subprocess.run([sys.executable, "-c", program], check=True)

    with Memory(**arguments) as memory:
        assert read_chat(memory, user) == ["Bye"]


def test_an_async_client_publishes_in_order_and_flushes_on_closing(memory, place, user):
    async def main():
        async with AsyncMemory(**place) as client:
            publisher = client.publisher()
            receipts = await asyncio.gather(*(publisher.publish(say(user, text)) for text in "abc"))
            await publisher.outcomes(receipts)
            assert len(await client.conversation("chat", user=user).messages()) == len(receipts)
            await publisher.publish(say(user, "d"))

    asyncio.run(main())
    assert read_chat(memory, user) == list("abcd")


@pytest.mark.parametrize("kind", [Publisher, AsyncPublisher])
def test_passing_a_client_as_the_server_suggests_the_right_call(kind):
    with pytest.raises(Invalid, match=r"use memory\.publisher\(\)"):
        kind(Mock(Memory))


def test_wait_visible_accepts_a_receipt_or_a_position_and_works_on_a_view(memory, user):
    publisher = memory.publisher()
    receipt = publisher.publish(say(user, "Hello"))
    position = receipt.position(publisher.outcome(receipt))

    for client in (memory, memory.for_user(user)):
        client.wait_visible(receipt, position)
        assert read_chat(client, user) == ["Hello"]


def test_guarantee_5_waiting_raises_unavailable_if_any_position_is_not_reached(server, user, monkeypatch):
    wait = writes._wait_for_position
    # Skip the gateway's ten-second wait.
    monkeypatch.setattr(writes, "_wait_for_position", lambda *arguments: wait(*arguments[:3], deadline=0, wait=0))
    reached = [f"{slot}/0:1" for slot in range(20)]  # A header holds at most 16 positions.
    with Memory(**server, patience=0) as memory:
        memory.add("Likes tea.", user=user)
        memory.wait_visible(*reached)
        with pytest.raises(Unavailable, match="position"):
            memory.wait_visible(*reached, "19/0:1000000", "19/0:1")


@pytest.mark.parametrize(
    ("write", "message"),
    [
        ("0:7", "invalid position"),
        (["1/0:7"], "got list"),
        (Publisher(FakeTransport()).publish(say("ann", "Hello")), r"call publisher\.outcome"),
    ],
)
def test_waiting_for_something_without_a_position_raises_invalid(folder, write, message):
    with Memory(**folder) as memory, pytest.raises(Invalid, match=message):
        memory.wait_visible(write)


def test_outcomes_accepts_only_iterables_of_receipts(memory, user):
    publisher = memory.publisher()
    events = [MemoryEvent(user=user, key="home", text=city, expected=0) for city in ("Oslo", "Bergen")]
    _, lost = publisher.outcomes(map(publisher.publish, events))
    assert lost.result.reason == "version-mismatch"

    receipt = publisher.publish(events[0])
    with pytest.raises(InvalidArgument, match="got list"):
        publisher.outcome([receipt])
    with pytest.raises(InvalidArgument, match="for one receipt"):
        publisher.outcomes(receipt)


def test_async_outcomes_accepts_an_iterator_and_reports_a_call_that_was_not_awaited(folder, user):
    async def publish():
        async with AsyncMemory(**folder) as memory:
            publisher = memory.publisher()
            call = publisher.publish(say(user, "Hello"))
            with pytest.raises(InvalidArgument, match="got coroutine"):
                await publisher.outcome(call)
            return await publisher.outcomes(iter([await call]))

    (outcome,) = asyncio.run(publish())
    assert len(outcome.result.facts) == 1
