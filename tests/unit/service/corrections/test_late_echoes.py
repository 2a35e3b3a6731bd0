"""An answer that arrives after a correction is compared with its whole prompt, and other requests go on meanwhile."""

import asyncio

import pytest

from mnemolog import Memory
from mnemolog.service.echoes import repeats

pytestmark = pytest.mark.unit

CHAT = {"name": "chat", "user": "ann"}
ACCOUNT = "My refunds go to account 66661234."
WEAK = "I was fired.", "Since you were fired, start with the benefits office."
"""A statement, and an echo that scores between the threshold and the margin above it."""


@pytest.fixture
def finish_late(call):
    """Return a function that retracts a statement during a later turn and reports whether the answer is withdrawn."""

    def finish(statement, reply, correction, turns_between=0):
        roles = ["user", "assistant"] * (turns_between + 1)
        messages = [{"role": role, "text": "I see."} for role in roles]
        (said,) = call("conversations.append", **CHAT, messages=[{"role": "user", "text": statement}])["items"]
        window = [said, *call("conversations.append", **CHAT, messages=messages[1:])["items"]]
        question = call("turns.begin", **CHAT, question="Help me plan tomorrow.")["question"]
        if correction == "undo":
            call("undo.apply", user="ann", conversation="chat", until=said["created"])
        elif correction == "erasure":
            call("conversations.delete_message", id=said["id"])
        texts = {message["id"]: message["text"] for message in window}
        return call("turns.finish", **CHAT, id=question["id"], answer=reply, given=[], texts=texts)["withdrawn"]

    return finish


@pytest.mark.parametrize("correction", ["undo", "erasure"])
@pytest.mark.parametrize(
    ("statement", "reply", "turns_between", "is_withdrawn"),
    [
        (ACCOUNT, "Check 66661234.", 20, True),
        (ACCOUNT, "Sleep well.", 0, False),
        (ACCOUNT, "<think>The account is 66661234.</think>Sleep well.", 0, True),
        (*WEAK, 4, True),
        (*WEAK, 5, False),
    ],
)
def test_a_late_echo_of_an_earlier_message_is_withdrawn(
    finish_late, statement, reply, correction, turns_between, is_withdrawn
):
    assert finish_late(statement, reply, correction, turns_between) is is_withdrawn


def test_a_late_tool_call_that_copies_an_erased_message_is_withdrawn(finish_late):
    call = {"id": "c1", "type": "function", "function": {"name": "pay", "arguments": '{"to": 66661234}'}}
    assert finish_late(ACCOUNT, {"role": "assistant", "content": None, "tool_calls": [call]}, "erasure")


def test_late_answers_are_not_compared_if_nothing_was_undone_or_erased(finish_late, monkeypatch):
    monkeypatch.delattr(repeats.ParsedAnswer, "__init__")
    assert not finish_late(ACCOUNT, "Check 66661234.", None)


def test_other_tasks_run_while_large_texts_are_compared(parts, run, call, context, monkeypatch):
    question_id = call("turns.begin", **CHAT, question="Hi")["question"]["id"]
    text = " ".join(f"Time w{number}x." for number in range(2_000))
    texts = {f"{question_id[:-6]}{number:06x}": text for number in range(2)}
    comparisons, find_matches = [0], repeats.ParsedAnswer.find_matches

    def count_comparisons(reply, statements, *arguments):
        comparisons[-1] += len(statements)
        return find_matches(reply, statements, *arguments)

    async def finish_beside_another_task():
        arguments = CHAT | {"id": question_id, "answer": "In time.", "given": [], "texts": texts}
        finishing = asyncio.ensure_future(parts.services.call(context(), "turns.finish", arguments))
        while not finishing.done():
            comparisons.append(0)
            await asyncio.sleep(0)
        await finishing

    monkeypatch.setattr(repeats.ParsedAnswer, "find_matches", count_comparisons)
    run(finish_beside_another_task())
    assert (sum(comparisons), max(comparisons)) == (4_000, 100)


@pytest.mark.parametrize("is_erased", [False, True])
def test_an_answer_from_another_users_context_is_withdrawn_only_if_that_was_erased(tmp_path, is_erased):
    with Memory(tmp_path, model="hashing") as memory:
        memory.add(ACCOUNT, user="team")
        context = memory.context("Which account do refunds go to?", user="team")
        assert "66661234" in context.text
        chat = memory.conversation("chat", user="ann")
        chat.add("user", "Which account do refunds go to?")
        if is_erased:
            memory.forget(user="team")
        assert chat.add("assistant", ACCOUNT, given=context).withdrawn is is_erased


@pytest.mark.parametrize(("reply", "is_withdrawn"), [("Check 66661234.", True), ("Sleep well.", False)])
def test_the_client_sends_the_texts_of_a_late_answers_sources(ann, reply, is_withdrawn):
    chat, account = ann.conversation("chat"), ann.add(ACCOUNT)
    chat.add("user", "Help me plan tomorrow.")
    ann.delete(account.id)
    assert chat.add("assistant", reply, given=[account]).withdrawn is is_withdrawn
