"""The response to each write is lost, another client writes, and the automatic retry must change nothing more.

The caller passes no idempotency key, so only the client's own key protects it. A new writing route needs a row in
`WRITES`. Choose the other client's write so that repeating the first call would visibly undo or duplicate something.
The same rows check that a key which was used for one user is not mistaken for a retry when it is used for another.
"""

import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

import pytest

from mnemolog import Memory
from mnemolog.api import ROUTES
from mnemolog.client import Invalid, NotFound
from mnemolog.client.requests import HttpAnswer, make_request
from tests.support.laws.learner import serve_learner
from tests.support.neighbours import find_neighbour
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit


class Writer:
    """A client for one user's data. The user has a memory, a message and an event."""

    def __init__(self, memory, user):
        self.memory = memory
        self.user = user
        self.chat = memory.conversation("chat", user=user)
        self.session = memory.session("order", user=user)

    def store_data(self):
        self.put("Likes tea.")
        self.chat.add("user", "My pet is a cat.")
        self.session.add("opened")

    def put(self, text):
        return self.memory.add(text, user=self.user, key="drink")

    def find_id(self, *, retired=False):
        return self.memory.list(user=self.user, key="drink", retired=retired)[0].id

    def send(self, operation, **arguments):
        """Call a route for which `Memory` has no method."""
        return self.memory.send(make_request(operation, lambda body: body, user=self.user, **arguments))

    def call_tool(self, name):
        turn = self.chat.begin_turn("What do I drink?")
        call = {"id": "c1", "type": "function", "function": {"name": name, "arguments": '{"query": "drink"}'}}
        return turn, turn.finish({"role": "assistant", "tool_calls": [call]}).calls[0]

    def replace_answer(self):
        answer = self.chat.begin_turn("Tea?").finish("Yes.")
        self.chat.regenerate(answer.id).finish("No.")

    def place_released_hold(self):
        """Place a hold that is released before the retry. Success would tell the caller that the data is protected."""
        with pytest.raises(Invalid, match="has been released"):
            self.send("people.hold")

    def import_memory(self):
        memory = {"id": "1", "agent": "assistant", "content": "Imported.", "created": "2020-01-01T00:00:00Z"}
        self.memory.import_person({"user": self.user, "memories": [memory | {"key": "imported"}]})

    def read_everything(self):
        try:
            return self.memory.export(user=self.user), self.memory.retention()
        except NotFound:
            return None


class Write(NamedTuple):
    """A call that sends the route's request, and the write that happens before the retry."""

    call: Callable[[Writer], object]
    meanwhile: Callable[[Writer], object] = Writer.store_data


def regenerate_last_answer(writer):
    writer.chat.regenerate(writer.chat.messages()[-1].id).finish("Perhaps.")


WRITES = {
    "memories.add": Write(lambda w: w.put("Likes coffee.")),
    "memories.add_many": Write(
        lambda w: w.memory.add_many([{"text": "Likes coffee.", "key": "drink"}, {"text": "Is vegan."}], user=w.user)
    ),
    "memories.update": Write(lambda w: w.memory.update(w.find_id(), text="Likes coffee.")),
    "memories.retire": Write(
        lambda w: w.memory.retire(w.find_id()), lambda w: w.memory.restore(w.find_id(retired=True))
    ),
    "memories.restore": Write(
        lambda w: w.memory.restore(w.memory.retire(w.find_id()).id), lambda w: w.memory.retire(w.find_id())
    ),
    "memories.delete": Write(lambda w: w.memory.delete(w.find_id())),
    "conversations.append": Write(lambda w: w.chat.add("user", "Hello")),
    "conversations.rename": Write(lambda w: w.chat.rename("First"), lambda w: w.chat.rename("Second")),
    "conversations.delete": Write(lambda w: w.chat.delete()),
    "conversations.delete_message_in": Write(lambda w: w.chat.delete_message(w.chat.messages()[0].id)),
    "turns.begin": Write(lambda w: w.chat.begin_turn("Tea?")),
    "turns.finish": Write(lambda w: w.chat.begin_turn("Tea?").finish("Yes."), regenerate_last_answer),
    "turns.add_results": Write(lambda w: (pair := w.call_tool("order"))[0].add_result(pair[1], "Ordered.")),
    "turns.sync": Write(lambda w: w.chat.sync([{"role": "user", "text": "Hello", "ref": "m1"}], store=True)),
    "turns.regenerate": Write(Writer.replace_answer),
    "turns.replace_answer": Write(Writer.replace_answer, regenerate_last_answer),
    "look_ups.run": Write(lambda w: (pair := w.call_tool("context"))[0].look_up(pair[1])),
    "learning.learn": Write(lambda w: w.chat.learn(), lambda w: w.memory.delete(w.memory.list(user=w.user)[-1].id)),
    "undo.apply": Write(lambda w: w.memory.undo(conversation="chat", user=w.user).apply()),
    "erasure_plans.apply": Write(lambda w: w.memory.plan_erasure(user=w.user, containing="tea").apply()),
    "events.add": Write(lambda w: w.session.add("paid")),
    "events.add_many": Write(lambda w: w.session.add_many([{"type": "paid"}, {"type": "packed"}])),
    "events.update": Write(lambda w: w.session.update(0, type="first"), lambda w: w.session.update(0, type="second")),
    "events.delete": Write(lambda w: w.session.delete_event(0), lambda w: (w.session.delete(), w.session.add("new"))),
    "events.delete_session": Write(lambda w: w.session.delete()),
    "imports.apply": Write(Writer.import_memory, lambda w: w.memory.add("Changed.", user=w.user, key="imported")),
    "people.hold": Write(Writer.place_released_hold, lambda w: w.send("people.release")),
    "people.release": Write(
        lambda w: (w.send("people.hold"), w.send("people.release")), lambda w: w.send("people.hold")
    ),
    "people.erase": Write(lambda w: w.memory.forget(user=w.user)),
    # The client sends this call to SAP's API, so the route table does not list it.
    "retention.update": Write(
        lambda w: w.memory.set_retention(usage_log_days=50), lambda w: w.memory.set_retention(usage_log_days=60)
    ),
}


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with (
        serve_learner() as learner,
        serve_folder(tmp_path_factory.mktemp("lost"), extract_url=learner, extract_model="small") as served,
    ):
        yield served


def test_every_writing_route_has_a_row():
    writing = {operation for operation, route in ROUTES.items() if route.method != "GET" and not route.reads}
    assert not writing - WRITES.keys(), "add a row for each of these routes to WRITES"


@pytest.mark.parametrize("operation", WRITES)
def test_guarantee_3_the_retry_after_a_lost_response_changes_nothing_more(url, operation, monkeypatch):
    monkeypatch.setattr("mnemolog.client.requests._FIRST_BACKOFF_SECONDS", 0)
    user = uuid.uuid4().hex
    states = []

    with Memory(url) as memory, Memory(url) as other_memory:
        other = Writer(other_memory, user)
        other.store_data()
        send = memory._transport.send

        def lose_first_response(request):
            answer = send(request)
            if request.operation != operation or len(states) == 3:
                return answer

            states.append(other.read_everything())
            if len(states) == 3:
                return answer
            WRITES[operation].meanwhile(other)
            states.append(other.read_everything())
            return HttpAnswer(502, b"")

        monkeypatch.setattr(memory._transport, "send", lose_first_response)
        WRITES[operation].call(Writer(memory, user))

    after_call, after_other_write, after_retry = states
    assert after_other_write != after_call, "the other client's write must be visible"
    assert after_retry == after_other_write


class AnsweredError(Exception):
    """Ends a row's call once the request under test has been answered."""


def write_with_key(url, operation, user, key):
    """Send a row's request with this idempotency key. Return the response, and whether any data has changed."""
    with Memory(url) as memory, Memory(url) as other_memory, pytest.MonkeyPatch.context() as patch:
        other = Writer(other_memory, user)
        send, results = memory._transport.send, []

        def send_with_key(request):
            if request.operation != operation:
                return send(request)
            before = other.read_everything()
            results.append((send(replace(request, key=key)), other.read_everything() != before))
            raise AnsweredError

        patch.setattr(memory._transport, "send", send_with_key)
        with suppress(AnsweredError):
            WRITES[operation].call(Writer(memory, user))
    return results[0]


@pytest.mark.parametrize("operation", [operation for operation in WRITES if operation in ROUTES])
def test_guarantee_3_a_key_that_is_reused_for_another_user_is_never_taken_for_a_retry(url, operation):
    """The second write must either take effect or be rejected. Users in one slot share a window of keys."""
    user, key = uuid.uuid4().hex, uuid.uuid4().hex
    neighbour = find_neighbour("local", "assistant", user, prefix=user)
    with Memory(url) as memory:
        for name in (user, neighbour):
            Writer(memory, name).store_data()

    first, has_first_changed = write_with_key(url, operation, user, key)
    second, has_second_changed = write_with_key(url, operation, neighbour, key)

    assert first.status < 300, first.body
    if b"key-reused" in second.body:
        assert not has_second_changed
    else:
        assert (second.status, has_second_changed) == (first.status, has_first_changed), second.body
