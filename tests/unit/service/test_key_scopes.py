"""One user's idempotency key never affects another user in the same slot, even after an erasure."""

import uuid

import pytest

from mnemolog import Memory
from mnemolog.domain.values.schema import NAME_LIMIT
from mnemolog.service import publishing
from mnemolog.service.context import Context
from tests.support.neighbours import find_neighbour
from tests.support.over_http import expect, open_app, open_session

pytestmark = pytest.mark.unit
KEY = {"idempotency-key": "1"}
HELLO = [{"role": "user", "text": "Hello"}]
WRITES = {
    "memory": lambda user: ("/memories", {"user": user, "text": "Hello"}),
    "batch": lambda user: ("/memories/batch", {"memories": [{"user": user, "text": "Hello"}]}),
    "message": lambda user: ("/conversations/chat/messages", {"user": user, "messages": HELLO}),
    "turn": lambda user: ("/conversations/chat/turns", {"user": user, "question": "Hello"}),
    "sap": lambda user: ("/v1/memories", {"agentID": "assistant", "invokerID": user, "content": "Hello"}),
}
EVENTS = {
    "memories.add.v1": {"text": "Hello"},
    "conversations.add.v1": {"conversation": "chat", "messages": HELLO},
}


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("keys")) as opened:
        yield opened


@pytest.fixture
def tenant():
    return uuid.uuid4().hex


@pytest.fixture
def send(app, tenant):
    return app.connect(tenant)


@pytest.fixture
def other(tenant):
    return find_neighbour(tenant, "assistant")


def count_stored(send, user):
    export = send("GET", f"/people/{user}/export").json()
    return len(export.get("memories", ())) + len(export.get("messages", ()))


def publish(send, kind, identifier, data, source="shop", **headers):
    event = {"specversion": "1.0", "id": identifier, "source": source, "type": kind, "data": data}
    headers |= {"content-type": "application/cloudevents+json", "prefer": "wait=10"}
    return expect(send("POST", "/commands", event, **headers))["outcome"]


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_guarantee_3_an_erased_write_blocks_only_its_own_retry(send, other, write):
    expect(send("POST", *write("ann"), **KEY))
    expect(send("DELETE", "/people/ann"))

    for user in ("ann", other, other):
        send("POST", *write(user), **KEY)
    assert (count_stored(send, "ann"), count_stored(send, other)) == (0, 1)


@pytest.mark.parametrize("is_narrowed", [False, True])
@pytest.mark.parametrize("source", ["shop", "mnemolog-publisher"])
@pytest.mark.parametrize("kind", EVENTS)
def test_guarantee_3_an_erased_event_blocks_only_its_own_retry(send, other, kind, source, is_narrowed):
    def publish_for(user):
        headers = {"mnemolog-user": user} if is_narrowed else {}
        publish(send, kind, "1", EVENTS[kind] | {"user": user}, source, **headers)

    publish_for("ann")
    expect(send("DELETE", "/people/ann"))
    for user in ("ann", other, other):
        publish_for(user)
    assert (count_stored(send, "ann"), count_stored(send, other)) == (0, 1)


def test_guarantee_3_each_users_conversation_is_deleted_with_the_same_key(send, other):
    for user in ("ann", other):
        expect(send("POST", *WRITES["message"](user)))
        for _ in range(2):
            expect(send("DELETE", f"/conversations/chat?user={user}", **KEY))
        assert count_stored(send, user) == 0


def test_guarantee_3_each_users_memory_is_deleted_by_id_with_the_same_key(send, other):
    for user in ("ann", other):
        memory = expect(send("POST", *WRITES["memory"](user)))["id"]
        for _ in range(2):
            expect(send("DELETE", f"/memories/{memory}", **KEY))
        assert count_stored(send, user) == 0


def test_guarantee_3_the_participants_of_one_space_do_not_share_keys(send):
    space, _ = open_session(send, "desk")
    path = f"/api/v2/memory/{space}/sessions/"
    for user in ("ann", "bob"):
        session = expect(send("POST", path, {"participants": [user]}, **KEY))["id"]
        event = {"body": {"content": user}, "emitter": {"type": "agent"}}
        for _ in range(2):
            expect(send("POST", f"{path}{session}/events/", event, **KEY))
        assert [item["body"] for item in expect(send("GET", f"{path}{session}/events/"))["items"]] == [event["body"]]


@pytest.mark.parametrize("user", ["ann", "a" * NAME_LIMIT], ids=["short", "long"])
def test_a_reply_finds_its_question_by_the_id_that_the_caller_chose(send, user):
    chat = {"user": user, "conversation": "chat"}
    publish(send, "conversations.add.v1", "1", chat | {"messages": HELLO})
    reply = {"question": "1", "messages": [{"role": "assistant", "text": "Hi"}]}
    assert publish(send, "conversations.add.v1", "2", chat | reply)["status"] == "accepted"

    question, answer = expect(send("GET", f"/conversations/chat/messages?user={user}"))["items"]
    assert answer["question"] == question["id"]


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_guarantee_3_a_write_through_an_earlier_release_is_recognised(send, monkeypatch, write):
    with monkeypatch.context() as earlier:
        earlier.setattr(Context, "scope_key", lambda *_: None)
        expect(send("POST", *write("ann"), **KEY))
    expect(send("POST", *write("ann"), **KEY))
    assert count_stored(send, "ann") == 1


def finish_turn(chat, _old_answer, text):
    chat.begin_turn("And now?", idempotency_key="1").finish(text)


def call_tool(chat, _old_answer, _text):
    turn = chat.begin_turn("Pay.", idempotency_key="1")
    call = {"id": "call-1", "type": "function", "function": {"name": "pay", "arguments": "{}"}}
    turn.finish({"role": "assistant", "content": None, "tool_calls": [call]})
    chat.add_results(turn, {"call-1": "paid"})


def regenerate_answer(chat, old_answer, text):
    chat.regenerate(old_answer.id, idempotency_key="1").run(lambda _: text)


def regenerate_question(chat, old_answer, text):
    chat.regenerate(old_answer.question, idempotency_key="1").run(lambda _: text)


@pytest.mark.parametrize("attempt", [finish_turn, call_tool, regenerate_answer, regenerate_question])
def test_guarantee_3_a_turn_through_an_earlier_release_is_not_stored_again(tmp_path, monkeypatch, attempt):
    with Memory(tmp_path, model="hashing") as memory:
        chat = memory.conversation("chat", user="ann")
        old_answer = chat.begin_turn("Hello").finish("Hi")
        with monkeypatch.context() as earlier:
            earlier.setattr(Context, "scope_key", lambda *_: None)
            attempt(chat, old_answer, "The first answer.")
        stored = chat.messages()
        memory.add("Ann pays by card.", user="ann", pinned=True)  # The retry gets another prompt.

        attempt(chat, old_answer, "Another answer.")
        assert chat.messages() == stored


def test_guarantee_3_a_session_deleted_through_an_earlier_release_is_not_deleted_again(tmp_path, monkeypatch):
    with Memory(tmp_path, model="hashing") as memory:
        session = memory.session("order", user="ann")
        session.add("old")
        with monkeypatch.context() as earlier:
            earlier.setattr(Context, "scope_key", lambda *_: None)
            session.delete(idempotency_key="1")
        session.add("new")

        session.delete(idempotency_key="1")
        assert [event.type for event in session.events()] == ["new"]


@pytest.mark.parametrize("source", ["shop", "mnemolog-publisher"])
@pytest.mark.parametrize("kind", EVENTS)
def test_guarantee_3_an_event_through_an_earlier_release_is_recognised(send, monkeypatch, kind, source):
    event = kind, "1", EVENTS[kind] | {"user": "ann"}, source
    with monkeypatch.context() as earlier:
        earlier.setattr(publishing, "find_scope", lambda _: None)
        publish(send, *event)
    assert publish(send, *event)["repeated"]
    assert count_stored(send, "ann") == 1
