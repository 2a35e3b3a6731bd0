"""A retried turn returns its own answer, and a later request can regenerate an answer."""

import asyncio
import pickle

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.client import Invalid, NotFound
from mnemolog.domain.values.outcomes import Reason
from mnemolog.service.errors import ServiceError
from mnemolog.service.turns import pairs
from mnemolog.service.turns.replies import Replies
from tests.support.sdk.wire import Http, bearer

pytestmark = pytest.mark.sdk


@pytest.fixture
def memory(server, tenant):
    with Memory(server.url, token=server.operate("tokens", "create", "--tenant", tenant)["token"]) as client:
        yield client


@pytest.fixture
def talk(memory):
    return memory.for_user("ann").conversation("chat")


def list_texts(talk):
    return [message.text for message in talk.messages()]


def list_contents(turn):
    return [message["content"] for message in turn.dialogue]


def test_a_retried_turn_gets_its_own_answer_even_when_turns_overlap(talk):
    france, spain = (talk.begin_turn(name, idempotency_key=name) for name in ("France?", "Spain?"))
    madrid = spain.finish("Madrid.")
    assert talk.begin_turn("France?", idempotency_key="France?").answer is None
    paris = france.finish("Paris.")
    for name, answer in (("France?", paris), ("Spain?", madrid)):
        again = talk.begin_turn(name, idempotency_key=name)
        assert again.answer == again.finish("Another.") == answer
    assert list_contents(talk.begin_turn("Italy?")) == ["France?", "Paris.", "Spain?", "Madrid.", "Italy?"]


def test_tool_call_does_not_count_as_the_final_answer(talk):
    talk.begin_turn("Rain?", idempotency_key="1").finish({"role": "assistant", "tool_calls": [{"id": "c"}]})
    again = talk.begin_turn("Rain?", idempotency_key="1")
    assert again.answer is None
    assert again.finish("No.").text == talk.begin_turn("Rain?", idempotency_key="1").answer.text == "No."


def test_a_regeneration_replaces_the_answer_once_the_new_one_is_stored(talk):
    talk.begin_turn("Hello").finish("Hi!")
    old = talk.begin_turn("What shall I cook?", idempotency_key="1").finish("Cook a risotto.")
    turn = talk.regenerate(old.id, instructions="Be brief.", threshold=0, idempotency_key="2")
    assert (turn.answer, turn.system) == (None, "Be brief.")
    assert list_contents(turn) == ["Hello", "Hi!", "What shall I cook?"]
    assert talk.messages()[-1] == old

    new = talk.finish_turn(pickle.loads(pickle.dumps(turn)), "A curry.")  # noqa: S301 -- trusted data
    for again in (
        talk.regenerate(old.id, idempotency_key="2"),
        talk.regenerate(turn.question.id, idempotency_key="2"),
        talk.begin_turn("What shall I cook?", idempotency_key="1"),
    ):
        assert again.answer == again.finish("A soup.") == new
    assert list_texts(talk) == ["Hello", "Hi!", "What shall I cook?", "A curry."]
    with pytest.raises(NotFound):
        talk.regenerate(old.id, idempotency_key="3")
    assert talk.regenerate(new.id, idempotency_key="3").finish("A pie.") == talk.messages()[3]


def test_idempotency_key_cannot_be_reused_to_regenerate_another_answer(talk):
    tea, cake = (talk.begin_turn(question).finish("Yes.") for question in ("Tea?", "Cake?"))
    waiting = talk.regenerate(tea.id, idempotency_key="1")
    talk.regenerate(cake.id, idempotency_key="1").finish("No.")
    with pytest.raises(Invalid, match="new key"):
        waiting.finish("Never.")
    with pytest.raises(Invalid, match="new key"):
        talk.regenerate(tea.id, idempotency_key="1")
    assert list_texts(talk) == ["Tea?", "Yes.", "Cake?", "No."]


def test_regeneration_without_text_keeps_the_old_answer_and_logs_a_warning(talk, caplog):
    old = talk.begin_turn("Tea?").finish("Green.")
    talk.regenerate(old.id).finish([{"type": "thinking", "thinking": "Hm"}])
    assert "has no text" in caplog.text
    with pytest.raises(Invalid, match="no words"):
        talk.regenerate(old.id).finish({"reply": "Black."})
    assert list_texts(talk) == ["Tea?", "Green.", ""]


def test_of_two_concurrent_regenerations_the_later_answer_is_kept(talk):
    old = talk.begin_turn("Tea?").finish("Green.")
    first, second = talk.regenerate(old.id), talk.regenerate(old.id)
    second.finish("Black.")
    first.finish("White.")
    assert list_texts(talk) == ["Tea?", "White."]


@pytest.mark.parametrize("key", [None, "1"])
def test_regenerated_answer_wins_if_the_original_request_finishes_late(talk, key):
    first = talk.begin_turn("Tea?", idempotency_key=key)
    new = talk.regenerate(first.question.id, idempotency_key="2").finish("Black.")
    assert first.finish("Green.") == new
    assert list_texts(talk) == ["Tea?", "Black."]


def test_regenerated_answer_wins_a_race_with_the_original_write(monkeypatch):
    read_regenerated = pairs.read_regenerated

    async def miss_once(*_):
        monkeypatch.setattr(pairs, "read_regenerated", read_regenerated)

    with Memory(":memory:", model="hashing") as memory:
        talk = memory.conversation("chat", user="ann")
        first = talk.begin_turn("Tea?")
        new = talk.regenerate(first.question.id).finish("Black.")
        monkeypatch.setattr(pairs, "read_regenerated", miss_once)
        assert first.finish("Green.") == new
        assert list_texts(talk) == ["Tea?", "Black."]


def test_replacing_an_answer_by_id_is_idempotent(server, tenant, talk):
    old = talk.begin_turn("Tea?").finish("Green.")
    token = server.operate("tokens", "create", "--tenant", tenant)["token"]
    with Http(server.url, {**bearer(token), "Idempotency-Key": "1"}) as http:
        body = {"user": "ann", "answer": "Black.", "given": []}
        replies = [http.send("PUT", f"/conversations/chat/turns/{old.id}/answer", body) for _ in "ab"]
    assert [reply.json()["id"] for reply in replies] == [talk.messages()[-1].id] * 2
    assert list_texts(talk) == ["Tea?", "Black."]


def test_retry_is_rejected_before_the_model_call_if_its_answer_was_removed(talk):
    talk.begin_turn("Tea?", idempotency_key="1")
    turn = talk.begin_turn("Tea?", idempotency_key="1")
    talk.delete_message(turn.finish("Green.").id)
    with pytest.raises(NotFound, match="new key"):
        talk.begin_turn("Tea?", idempotency_key="1")
    for key in "23":
        talk.regenerate(turn.question.id, idempotency_key=key).finish(f"Blend {key}.")
    with pytest.raises(NotFound, match="new key"):
        talk.regenerate(turn.question.id, idempotency_key="2")
    assert list_texts(talk) == ["Tea?", "Blend 3."]


def test_a_retry_completes_an_interrupted_regeneration(monkeypatch):
    async def fail(*_):
        raise ServiceError(Reason.INVALID, "cut off")

    with Memory(":memory:", model="hashing") as memory:
        talk = memory.conversation("chat", user="ann")
        old = talk.begin_turn("Tea?").finish("Green.")
        with monkeypatch.context() as patch:
            patch.setattr(Replies, "_remove", fail)
            with pytest.raises(Invalid, match="cut off"):
                talk.regenerate(old.id, idempotency_key="1").finish("Black.")
        assert list_texts(talk) == ["Tea?", "Green.", "Black."]
        assert talk.regenerate(old.id, idempotency_key="1").answer.text == "Black."
        assert list_texts(talk) == ["Tea?", "Black."]


@pytest.mark.parametrize("by_question", [False, True])
def test_answer_added_outside_a_turn_is_regenerated_in_place(talk, by_question):
    texts = ["Welcome!", "Tea?", "Green.", "Cake?", "Yes."]
    added = talk.add_many([{"role": "user" if "?" in text else "assistant", "text": text} for text in texts])
    turn = talk.regenerate(added[1 if by_question else 2].id, threshold=0)
    assert [message["content"] for message in turn.messages] == ["[…]", "Welcome!", "Tea?"]
    turn.finish("Black.")
    assert list_contents(talk.begin_turn("Milk?"))[2:] == ["Tea?", "Black.", "Cake?", "Yes.", "Milk?"]
    with pytest.raises(NotFound, match="no question"):
        talk.regenerate(added[0].id)


def test_replaced_answer_under_a_legal_hold_is_kept_but_excluded_from_prompts(server, tenant, talk):
    old = talk.begin_turn("Tea?").finish("Green.")
    admin = server.operate("tokens", "create", "--tenant", tenant, "--role", "admin")["token"]
    with Http(server.url, bearer(admin)) as http:
        assert http.send("PUT", "/people/ann/hold", {}).status_code == 200
    talk.regenerate(old.id).finish("Black.")
    assert [message.withdrawn for message in talk.messages()] == [False, True, False]
    assert "Green" not in str(talk.begin_turn("Green?", threshold=0).messages[:-1])


def test_regeneration_does_not_restore_undone_or_erased_data(memory, talk):
    old = talk.begin_turn("My account is 6666.").finish("Noted.")
    turn = talk.regenerate(old.id)
    with pytest.raises(NotFound):
        memory.conversation("other", user="ann").regenerate(old.id, idempotency_key="1")
    memory.undo(conversation="chat", user="ann").apply()
    with pytest.raises(NotFound, match="undone"):
        talk.regenerate(old.id)
    memory.forget(user="ann")
    with pytest.raises(NotFound):
        turn.finish("Noted: 6666.")
    assert memory.people() == []


def test_imported_answer_stays_linked_to_its_question(memory, talk):
    france, spain = talk.begin_turn("France?"), talk.begin_turn("Spain?")
    spain.finish("Madrid.")
    france.finish("Paris.")
    memory.import_person(memory.export(user="ann"), user="bea")
    copy = memory.conversation("chat", user="bea")
    last_stored = max(copy.messages(), key=lambda message: message.number)
    assert copy.regenerate(last_stored.id).question.text == "France?"


def test_async_client_can_regenerate_an_answer_in_embedded_mode():
    async def chat():
        async with AsyncMemory(":memory:", model="hashing") as memory:
            talk = memory.for_user("ann").conversation("chat")
            old = await (await talk.begin_turn("Tea?")).finish("Green.")
            new = await (await talk.regenerate(old.id, idempotency_key="1")).finish(["Bl", "ack."])
            assert (await talk.regenerate(old.id, idempotency_key="1")).answer == new
            assert [message.text for message in await talk.messages()] == ["Tea?", "Black."]

    asyncio.run(chat())
