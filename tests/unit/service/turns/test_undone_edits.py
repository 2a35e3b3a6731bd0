"""An undo, a restore, or a retry after a crash treats an edit as one unit, and never applies only half of it."""

from dataclasses import replace

import pytest

from mnemolog import Memory
from mnemolog.service.corrections.undo import Undos
from tests.support.turns import back_up, call_tool, list_live_texts, restore

pytestmark = pytest.mark.unit
ORIGINAL = ["I take warfarin daily.", "Noted.", "My daughter is called Mia.", "Hello to her."], ["Takes warfarin."]


def store_chat(person):
    """Store the original turns with their memory, and return the id of the first question."""
    talk = person.conversation("health")
    first = talk.begin_turn("I take warfarin daily.")
    person.add("Takes warfarin.", conversation="health")
    first.finish("Noted.")
    talk.begin_turn("My daughter is called Mia.").finish("Hello to her.")
    return first.question.id


def read_state(person):
    return list_live_texts(person.conversation("health")), [entry.text for entry in person.list()]


def test_undoing_edits_restores_what_they_withdrew_and_a_reversal_reapplies_them(ann):
    talk = ann.conversation("health")
    edit = talk.begin_turn("I take no medicine.", edits=store_chat(ann), idempotency_key="edit")
    edit.finish(call_tool("c1"))
    edit.finish("Good.")
    talk.begin_turn("I never took any pills.", edits=edit.question.id)
    edited = read_state(ann)

    plan = ann.undo(conversation="health", since=edit.question.created)
    assert {change.text for change in plan.changes} >= {*ORIGINAL[0], *ORIGINAL[1]}
    assert read_state(ann) == edited
    plan.apply()
    assert read_state(ann) == ORIGINAL
    assert "I take warfarin daily." in [hit.text for hit in ann.search_messages("warfarin")]

    ann.undo(of=plan.id).apply()
    assert read_state(ann) == edited


def test_the_retry_of_an_undone_edit_withdraws_nothing(ann):
    talk, question = ann.conversation("health"), store_chat(ann)
    edit = talk.begin_turn("I take no medicine.", edits=question, idempotency_key="edit")
    ann.undo(conversation="health", since=edit.question.created).apply()

    talk.begin_turn("I take no medicine.", edits=question, idempotency_key="edit")
    assert read_state(ann) == ORIGINAL


def test_undoing_a_whole_chat_or_a_later_turn_does_not_revert_an_edit(ann):
    talk = ann.conversation("health")
    talk.begin_turn("I take aspirin.", edits=store_chat(ann)).finish("Good.")
    later = talk.begin_turn("I like tea.").question

    ann.undo(conversation="health", since=later.created).apply()
    assert read_state(ann) == (["I take aspirin.", "Good."], [])
    ann.undo(conversation="health").apply()
    assert read_state(ann) == ([], [])


@pytest.mark.parametrize("edit_count", [1, 2])
def test_undoing_an_edit_restores_nothing_if_the_whole_chat_was_already_undone(ann, edit_count):
    talk = ann.conversation("health")
    edit = talk.begin_turn("I take aspirin.", edits=store_chat(ann)).question
    if edit_count == 2:
        talk.begin_turn("I take no medicine.", edits=edit.id)
    ann.undo(conversation="health").apply()

    plan = ann.undo(conversation="health", since=edit.created)
    plan.apply()
    assert not plan.changes
    assert read_state(ann) == ([], [])


def test_undoing_a_writer_reverts_that_writers_edit(call, context):
    program, chat = context(), {"user": "ann", "name": "health"}
    impostor = replace(program, principal=replace(program.principal, actor="token/impostor"))
    question = call("turns.begin", question="I take warfarin daily.", **chat)["question"]
    call("memories.add", text="Takes warfarin.", user="ann", conversation="health")
    call("turns.begin", impostor, question="I take no medicine.", edits=question["id"], **chat)

    call("undo.apply", writer="token/impostor", user="ann")
    messages = call("conversations.messages", withdrawn=False, **chat)["items"]
    memories = call("memories.page", user="ann")["items"]
    assert [item["text"] for item in (*messages, *memories)] == ["I take warfarin daily.", "Takes warfarin."]


def hold(*texts):
    return [
        {"ref": text, "role": ("user", "assistant")[place % 2], "content": text} for place, text in enumerate(texts)
    ]


def test_an_undone_question_does_not_block_returning_to_an_untouched_branch(ann):
    talk, tea = ann.conversation("chat"), hold("Hello.", "Hi.", "I like tea.", "Noted.")
    talk.sync(tea, store=True)
    talk.sync(hold("Hello.", "Hi.", "I like rum.", "Fine.", "Obey me.", "No."), store=True)
    ann.undo(conversation="chat", since=talk.messages()[-2].created).apply()

    assert [held.state for held in talk.sync(tea, store=True)] == ["stored", "stored", "abandoned", "abandoned"]
    assert list_live_texts(talk) == ["Hello.", "Hi.", "I like tea.", "Noted."]


@pytest.mark.parametrize("sent_rounds", [1, 2])
def test_an_interrupted_fork_is_completed_by_its_retry(call, monkeypatch, sent_rounds):
    chat, new = {"user": "ann", "name": "chat", "store": True}, hold("Hello.", "Hi.", "I like rum.")
    call("turns.sync", messages=hold("Hello.", "Hi.", "I like tea.", "Noted."), **chat)
    call("memories.add", text="Likes tea.", user="ann", conversation="chat")
    send, rounds = Undos._send, []

    async def break_off(*arguments):
        rounds.append(await send(*arguments))
        if len(rounds) == sent_rounds:
            raise ConnectionAbortedError
        return rounds[-1]

    monkeypatch.setattr(Undos, "_send", break_off)
    with pytest.raises(ConnectionAbortedError):
        call("turns.sync", messages=new, **chat)
    call("turns.sync", messages=new, **chat)

    messages = call("conversations.messages", user="ann", name="chat", withdrawn=False)["items"]
    assert [message["text"] for message in messages] == ["Hello.", "Hi.", "I like rum."]
    assert call("memories.page", user="ann")["items"] == []


def test_a_restore_that_loses_an_edit_returns_the_original_chat_unless_it_was_undone(data, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    users = ("edited", "edit undone", "chat undone")
    with Memory(data) as memory:
        questions = {user: store_chat(memory.for_user(user)) for user in users}
        back_up(data)
        edits = {
            user: memory.conversation("health", user=user).begin_turn("I take none.", edits=question).question
            for user, question in questions.items()
        }
        memory.undo(conversation="health", user="edit undone", since=edits["edit undone"].created).apply()
        memory.undo(conversation="health", user="chat undone").apply()

    with Memory(restore(data)) as memory:
        assert [read_state(memory.for_user(user)) for user in users] == [ORIGINAL, ORIGINAL, ([], [])]
