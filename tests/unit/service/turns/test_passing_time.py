"""Turns and files that are resumed after days or weeks."""

import json

import pytest

from mnemolog import SHARED, Memory
from mnemolog.cli.main import main
from mnemolog.client import Waiting
from tests.support.clocks import pass_days
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
SECRET, ECHO = "My locker code is 48215, at the harbour gym.", "Your locker code is 48215, at the harbour gym."


@pytest.fixture
def memory(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_DATA", str(tmp_path / "data"))
    with Memory(tmp_path / "data", settings={"shared": True}) as memory:
        yield memory
    assert main(["audit", "verify"]) == 0


def test_an_echo_of_expired_sources_is_kept_unless_another_source_was_erased(memory, monkeypatch):
    users = [memory.for_user(name) for name in ("ann", "bob")]
    memory.add(f"{SECRET} Tell nobody.", user=SHARED, pinned=True)
    erased = users[1].add("The harbour gym has my locker, with the code 48215.", pinned=True)
    for user in users:
        user.conversation("old").add("user", SECRET)

    pass_days(monkeypatch, 29)
    turns = [user.conversation("new").begin_turn("What is my locker code?") for user in users]
    assert [len(turn.context.items) for turn in turns] == [2, 3]
    memory.delete(erased.id)

    pass_days(monkeypatch, 2)
    memory.set_retention(message_days=30, memory_days=30)
    assert main(["retention", "sweep"]) == 0
    assert not users[0].conversation("old").messages()
    assert not turns[0].finish(ECHO).withdrawn, "the sources of this answer only expired"
    assert turns[1].finish(ECHO).withdrawn, "a source of this answer was erased"


def test_a_turn_retried_after_weeks_does_not_offer_its_calls_again(memory, monkeypatch):
    chat = memory.conversation("shop", user="ann")
    turn = chat.begin_turn("Refund order 7.", idempotency_key="17")
    turn.finish(call_tool("call"))
    turn.add_result(turn.calls[0], "Paid.")

    pass_days(monkeypatch, 21)
    retry = chat.begin_turn("Refund order 7.", idempotency_key="17")
    assert retry.question.id == turn.question.id
    assert list(retry.calls) == []


def test_a_file_resumed_after_days_neither_duplicates_nor_reverts_anything(memory, monkeypatch, tmp_path, capsys):
    def publish(*memories):
        file = tmp_path / "events.jsonl"
        file.write_text("\n".join(json.dumps({"type": "memories.add.v1", "data": data}) for data in memories))
        return main(["publish", str(file), "--tenant", "local"])

    lines = [
        {"user": "ann", "key": "home", "text": "Oslo"},
        {"user": "ann", "text": "Tea"},
        {"user": "dan", "text": "Gin"},
    ]
    assert publish(*lines) == 0
    memory.add("Bergen", user="ann", key="home")
    memory.forget(user="dan", receipt=True)  # Waits for the eraser, which leaves the slot idle.

    pass_days(monkeypatch, 3)
    assert publish(*lines, {"user": "ann", "text": "Cats"}) == 1
    assert "key-reused" in "".join(capsys.readouterr())
    assert {entry.text for entry in memory.list(user="ann")} == {"Bergen", "Tea", "Cats"}
    assert memory.count(user="ann") == 3
    assert memory.count(user="dan") == 0


def test_publishing_turns_again_after_days_restores_no_erased_message(memory, monkeypatch, tmp_path):
    def publish(*texts):
        turns = [
            {"user": "bob", "conversation": "chat", "messages": [{"role": "user", "text": text}]} for text in texts
        ]
        file = tmp_path / "events.jsonl"
        file.write_text("\n".join(json.dumps({"type": "conversations.add.v1", "data": data}) for data in turns))
        main(["publish", str(file), "--tenant", "local"])

    publish(SECRET, "Hello.")
    memory.plan_erasure(user="bob", containing="48215").apply()

    pass_days(monkeypatch, 3)
    publish(SECRET, "Hello.", "Goodbye.")
    assert [message.text for message in memory.conversation("chat", user="bob").messages()] == ["Hello.", "Goodbye."]


class Crash(BaseException):
    """Simulates a process that is killed before storing the tool's result."""


@pytest.mark.parametrize("interruption", [Crash, Waiting])
def test_a_tool_that_is_resumed_after_weeks_gets_the_same_idempotency_key(memory, monkeypatch, interruption):
    keys = []

    def refund(idempotency_key):
        keys.append(idempotency_key)
        if len(keys) == 1:
            raise interruption
        return "Paid."

    def ask_model(_turn):
        call = {"id": "c1", "type": "function", "function": {"name": "refund", "arguments": "{}"}}
        choice = {"message": {"role": "assistant", "tool_calls": [call]}, "finish_reason": "tool_calls"}
        return "Done." if keys else {"choices": [choice]}

    chat = memory.conversation("shop", user="ann")
    turn = chat.begin_turn("Refund order 7.", idempotency_key="17")
    with pytest.raises(interruption):
        turn.run(ask_model, [refund])

    for days in (21, 3):
        pass_days(monkeypatch, days)
        if interruption is Waiting:
            resumed = chat.regenerate(turn.question.id, idempotency_key=keys[0])
        else:
            resumed = chat.begin_turn("Refund order 7.", idempotency_key="17")
        resumed.run(ask_model, [refund])
    assert keys == [keys[0]] * 2, "expected the interrupted call and one retry with the same key"
