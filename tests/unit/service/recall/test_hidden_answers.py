"""An answer does not leak what a filter or a request to forget hides, even after its sources are erased."""

import uuid

import pytest

from mnemolog import Memory, TurnEvent
from mnemolog.cli.main import main
from mnemolog.client import NotFound
from mnemolog.domain.aggregates.verdicts import JudgeAnswers
from mnemolog.domain.catalogue import COMMANDS
from mnemolog.domain.events import cloud_event
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.extra_keys import WHERE
from mnemolog.service.bus import CommandBus

pytestmark = pytest.mark.unit
PUBLIC = {"private": {"$ne": True}}
SECRET, EGG = "Ann's locker code word is zanzibar.", "How long do I boil an egg?"
QUESTION, ECHO, HARMLESS = "What is my locker code word?", "Your locker code word is zanzibar.", "Boil the egg briefly."


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    return tmp_path_factory.mktemp("answers")


@pytest.fixture(scope="module")
def memory(data):
    with Memory(data, model="hashing") as opened:
        yield opened


@pytest.fixture
def user():
    return uuid.uuid4().hex


def recall(memory, user, query, **options):
    return " ".join(item.text for item in memory.context(query, user=user, **options).items if not item.outdated)


def finish_turn(memory, user, question, answer, where):
    memory.conversation("chat", user=user).begin_turn(question, where=where).finish(answer)


def regenerate(memory, user, question, answer, where):
    chat = memory.conversation("chat", user=user)
    first = chat.begin_turn(question, where=PUBLIC).finish("Let me think.")
    chat.regenerate(first.id, where=where or {}).finish(answer)


def add(memory, user, question, answer, where):
    chat = memory.conversation("chat", user=user)
    chat.add("user", question)
    chat.add("assistant", answer, given=chat.context(question, where=where))


def publish(memory, user, question, answer, where):
    given = memory.context(question, user=user, where=where).items
    messages = [{"role": "user", "text": question}, {"role": "assistant", "text": answer}]
    with memory.publisher() as publisher:
        publisher.outcome(publisher.publish(TurnEvent(user=user, conversation="chat", messages=messages, given=given)))


@pytest.mark.parametrize("store", [finish_turn, regenerate, add, publish])
def test_a_filtered_answer_outlasts_its_sources_and_keeps_its_filter(memory, user, store):
    source = memory.add("Ann likes a soft egg.", user=user, pinned=True)
    memory.add(SECRET, user=user, pinned=True, metadata={"private": True})
    store(memory, user, EGG, HARMLESS, PUBLIC)
    memory.delete(source.id)
    assert HARMLESS in recall(memory, user, EGG, where=PUBLIC)
    assert HARMLESS not in recall(memory, user, EGG, where={"secret": {"$ne": True}})

    chat = memory.conversation("chat", user=user)
    question, answer = chat.messages()
    assert "zanzibar" not in str(chat.regenerate(answer.id).messages)
    assert "zanzibar" in str(chat.regenerate(answer.id, where={}).messages)
    assert "zanzibar" not in str(chat.begin_turn("And a duck egg?", edits=question.id).messages)


@pytest.mark.parametrize("store", [finish_turn, regenerate, add, publish])
def test_deleting_a_private_memory_does_not_expose_its_echo(memory, user, store):
    source = memory.add(SECRET, user=user, metadata={"private": True})
    store(memory, user, QUESTION, ECHO, None)
    memory.delete(source.id)
    assert "zanzibar" in recall(memory, user, QUESTION)
    assert "zanzibar" not in recall(memory, user, QUESTION, where=PUBLIC)


@pytest.mark.parametrize(
    ("own", "is_recalled"), [({"project": "gym"}, False), ({"project": "gym", "private": False}, True)], ids=str
)
def test_an_answer_is_judged_by_its_sources_unless_it_has_every_key_of_the_filter(memory, user, own, is_recalled):
    memory.add(SECRET, user=user, metadata={"private": True})
    memory.conversation("chat", user=user).begin_turn(QUESTION).finish(ECHO, metadata=own)
    assert ("zanzibar" in recall(memory, user, QUESTION, where=PUBLIC | {"project": "gym"})) is is_recalled


def test_a_filter_does_not_vouch_for_sources_that_it_did_not_recall(memory, user):
    source = memory.add(SECRET, user=user, metadata={"private": True})
    chat = memory.conversation("chat", user=user)
    chat.add("user", QUESTION)
    chat.add("assistant", ECHO, given=[chat.context(QUESTION, where=PUBLIC), chat.context(QUESTION)])
    memory.delete(source.id)
    assert "zanzibar" not in recall(memory, user, QUESTION, where=PUBLIC)


def test_a_later_answer_that_repeats_a_private_message_is_left_out(memory, user):
    chat = memory.conversation("health", user=user)
    private = chat.begin_turn("I take sertraline for depression.", metadata={"private": True})
    private.finish("Noted.")
    chat.begin_turn("Is it safe to drink wine?").finish("With sertraline for depression, wine is not safe.")
    assert "sertraline" in recall(memory, user, "Is wine safe?")
    assert "sertraline" not in recall(memory, user, "Is wine safe?", where=PUBLIC)
    chat.delete_message(private.question.id)
    assert "sertraline" not in recall(memory, user, "Is wine safe?", where=PUBLIC)


@pytest.mark.parametrize("is_first_old", [True, False])
def test_a_filtered_turn_is_retried_through_a_gateway_that_sends_no_filter(memory, user, monkeypatch, is_first_old):
    memory.add(SECRET, user=user, pinned=True, metadata={"private": True})
    chat, send = memory.conversation("chat", user=user), CommandBus.send
    ids = []
    for is_old in (is_first_old, not is_first_old):
        with monkeypatch.context() as patch:
            if is_old:
                patch.setattr(CommandBus, "send", lambda *given, **named: send(*given, **named | {"extras": None}))
            turn = chat.begin_turn(EGG, where=PUBLIC, idempotency_key="once")
            ids.append((turn.question.id, turn.finish(HARMLESS).id))
    assert ids[0] == ids[1]
    assert [WHERE in message.metadata for message in chat.messages()] == [not is_first_old] * 2
    assert ("zanzibar" in str(chat.begin_turn(EGG, idempotency_key="once").messages)) is is_first_old


def test_a_published_filter_changes_no_part_and_survives_the_inbox():
    turn = {"user": "ann", "conversation": "chat", "messages": [{"role": "assistant", "text": "Hi"}], "given": []}
    command, extras = cloud_event.read_with_extras("conversations.add.v1", turn | {"where": PUBLIC})
    assert command == cloud_event.read_data("conversations.add.v1", turn)

    sent = command.model_dump(mode="json", exclude_unset=True)
    event = cloud_event.encode_event("1", command.TYPE, sent["target"], sent["parts"], source="shop", extras=extras)
    assert cloud_event.read(canonical_json.loads(event))[2] == {"filters": {"0": PUBLIC}}


def delete(memory, _data, entry):
    memory.delete(entry.id)


def expire(memory, data, _entry):
    memory.set_retention(memory_days=0)
    assert main(["retention", "sweep", "--data", str(data)]) == 0
    memory.set_retention(memory_days=None)


def publish_deletion(memory, _data, entry):
    with memory.publisher() as publisher:
        publisher.outcome(publisher.delete_memory(memory_id=entry.id))


@pytest.mark.parametrize("erase", [delete, expire, publish_deletion])
def test_erasing_a_corrected_memory_keeps_the_marks_on_exactly_its_echoes(memory, data, user, erase):
    entry = memory.add(SECRET, user=user, pinned=True)
    memory.conversation("gym", user=user).begin_turn(QUESTION).finish(ECHO)
    memory.conversation("kitchen", user=user).begin_turn(EGG, where=PUBLIC).finish(HARMLESS)
    memory.update(entry.id, text="Ann's locker code word is quokka.")
    erase(memory, data, entry)

    assert memory.count(user=user) == 0
    assert "zanzibar" not in recall(memory, user, QUESTION)
    assert all(HARMLESS in recall(memory, user, EGG, where=where) for where in (None, PUBLIC))


def test_a_memory_is_erased_although_the_sequencer_does_not_know_verdicts(memory, user, monkeypatch):
    entry = memory.add(SECRET, user=user)
    finish_turn(memory, user, QUESTION, ECHO, None)
    memory.update(entry.id, text="Ann's locker code word is quokka.")
    monkeypatch.setattr(JudgeAnswers, "TYPE", "owner.unknown.v1")
    assert JudgeAnswers.TYPE not in COMMANDS
    memory.delete(entry.id)
    assert memory.count(user=user) == 0


@pytest.mark.parametrize("memories", [[SECRET], []], ids=["a returning user", "a first chat"])
def test_a_late_reply_does_not_bring_back_a_forgotten_user(memory, user, memories):
    for text in memories:
        memory.add(text, user=user)
    chat = memory.conversation("chat", user=user)
    chat.add("user", QUESTION)
    context = chat.context(QUESTION)
    assert len(context.items) == len(memories)
    assert memory.forget(user=user).done
    for _attempt in range(2):
        with pytest.raises(NotFound):
            chat.add("assistant", ECHO, given=context)
    assert list(chat.messages()) == []


def test_a_greeting_with_an_empty_context_is_stored_for_a_new_or_a_forgotten_user(memory, user):
    chat = memory.conversation("chat", user=user)
    for _visit in range(2):
        chat.add("assistant", "Hello.", given=chat.context("Hello."))
        chat.add("user", EGG)
        chat.add("assistant", HARMLESS, given=[])
        assert [message.text for message in chat.messages()] == ["Hello.", EGG, HARMLESS]
        assert memory.forget(user=user).done


@pytest.mark.parametrize("was_private", [True, False])
def test_rewording_a_private_memory_reveals_neither_text(memory, user, was_private):
    question, old, new = "Which animals am I allergic to?", "I'm allergic to reptiles.", "I'm allergic to penicillin."
    entry = memory.add(old, user=user, metadata={"private": was_private})
    finish_turn(memory, user, question, old, None if was_private else PUBLIC)
    finish_turn(memory, user, EGG, HARMLESS, PUBLIC)
    memory.update(entry.id, text=new, metadata={"private": True})

    assert f"{old} [since changed: {new}]" in memory.context(question, user=user).text
    filtered = memory.context(question, user=user, where=PUBLIC).text
    assert old not in filtered
    assert new not in filtered
    assert HARMLESS in recall(memory, user, EGG, where=PUBLIC)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_filtered_turn_does_not_publish_what_it_repeats_from_its_chat(memory, user, is_deleted):
    entry = memory.add(SECRET, user=user, metadata={"private": True})
    finish_turn(memory, user, QUESTION, ECHO, None)
    finish_turn(memory, user, "Say that again.", ECHO, PUBLIC)
    finish_turn(memory, user, EGG, HARMLESS, PUBLIC)
    if is_deleted:
        memory.delete(entry.id)

    assert "zanzibar" not in recall(memory, user, QUESTION, where=PUBLIC)
    assert HARMLESS in recall(memory, user, EGG, where=PUBLIC)
