"""`sync` keeps a conversation consistent with a program's own history, on each runtime."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from mnemolog import Memory
from mnemolog.client import Invalid, turns
from tests.support.turns import call_tool, list_live_texts

pytestmark = pytest.mark.sdk


@pytest.fixture
def memory(server, tenant):
    with Memory(server.url, token=server.operate("tokens", "create", "--tenant", tenant)["token"]) as client:
        yield client


@pytest.fixture
def ann(memory):
    return memory.for_user("ann")


@pytest.fixture
def talk(ann):
    return ann.conversation("chat")


def hold(*texts, refs=True):
    """Return a history with alternating roles, using each message's text as its ref."""
    return [
        {"role": ("user", "assistant")[place % 2], "content": text, **({"ref": text} if refs else {})}
        for place, text in enumerate(texts)
    ]


def sync(talk, messages, **options):
    return [held.state for held in talk.sync(messages, **options)]


def test_synced_history_is_stored_once_with_tool_calls_but_without_system_messages(ann, talk):
    history = [
        {"role": "system", "content": "Be brief."},
        *hold("Where is my order?"),
        {**call_tool("c1"), "ref": "step"},
        {"role": "tool", "tool_call_id": "c1", "content": "ZX81", "ref": "result"},
        {"role": "assistant", "content": "Shipped.", "ref": "answer"},
    ]
    assert sync(talk, history) == ["unknown"] * 5
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda _: talk.sync(history, store=True, is_whole=False), range(3)))
    question, *replies = messages = talk.messages()
    assert {tuple(held.id for held in result) for result in results} == {(None, *(one.id for one in messages))}
    assert [reply.question for reply in replies] == [question.id] * 3
    assert [(summary.name, summary.messages) for summary in ann.conversations()] == [("chat", 4)]
    assert "returned: ZX81" in str(talk.begin_turn("Which number?", window=8_000).messages)


def test_an_erased_message_is_reported_as_gone_and_never_stored_again(memory, ann, talk):
    history = hold("My password is hunter2.", "Noted.", "Tea?", "Green.")
    talk.delete_message(talk.sync(history, store=True)[0].id)
    assert sync(talk, history, store=True) == ["gone", "stored", "stored", "stored"]
    talk.delete()
    assert ann.conversations() == []
    # Importing a copy simulates the expiry of the idempotency keys after a day.
    memory.import_person(ann.export(), user="bea")
    copy = memory.conversation("chat", user="bea")
    assert sync(copy, history + hold("Cake?"), store=True) == [*["gone"] * 4, "stored"]
    assert list_live_texts(copy) == ["Cake?"]


def test_resending_a_history_does_not_recreate_an_erased_user(memory, ann, talk):
    talk.sync(hold("Tea?", "Green."), store=True)
    ann.forget()
    assert sync(talk, hold("Tea?", "Green."), store=True) == ["gone", "gone"]
    talk.sync([{**message, "was_stored": True} for message in hold("Cake?")], store=True)
    assert memory.people() == []


def test_sync_detects_the_erasure_of_a_message_added_with_a_ref(talk):
    talk.delete_message(talk.add("user", "Tea?", metadata={"mnemolog.ref": "Tea?"}).id)
    assert sync(talk, hold("Tea?")) == ["gone"]


def test_erasure_is_detected_when_a_history_is_synced_out_of_order(talk):
    history = hold("My locker code is 4711.", "Noted.", "Tea?", "Green.")
    talk.sync(history[2:], store=True)
    talk.delete_message(talk.sync(history, store=True)[0].id)
    assert sync(talk, history) == ["gone", "stored", "stored", "stored"]


@pytest.mark.parametrize("metadata", [None, {"mnemolog.ref": "Tea?"}])
def test_repeating_a_read_only_sync_writes_no_further_receipts(ann, talk, metadata):
    """The question is matched either by ref or by text, as in threads stored by 0.3.0."""
    answer = talk.begin_turn("Tea?", metadata=metadata).finish("Green.")
    history = hold("Tea?", "Green.")
    assert sync(talk, history) == ["stored", "stored"]
    for name in ("other", "chats", "follow"):
        ann.conversation(name).sync(hold("Cake?"), store=True)
    stored_count = len(ann.export()["messages"])
    talk.sync(history)
    assert len(ann.export()["messages"]) == stored_count

    talk.delete_message(answer.question)
    assert sync(talk, history) == ["gone", "stored"]


def test_a_first_turn_can_be_discarded_and_reinstated(memory, talk):
    talk.sync(hold("Tea?", "Green."), store=True)
    memory.send(turns.sync([], discarded=["Tea?", "Green.", "never stored"], name="chat", user="ann"))
    assert list_live_texts(talk) == []
    talk.sync(hold("Tea?", "Green."))
    assert list_live_texts(talk) == ["Tea?", "Green."]


def test_was_stored_flag_marks_an_erased_question_and_its_replies_as_gone(talk):
    question, answer, *later = hold("My password is hunter2.", "hunter2 it is.", "Tea?")
    history = [{**question, "was_stored": True}, call_tool("c1", secret="hunter2"), answer, *later]
    assert sync(talk, history) == ["gone", "gone", "gone", "unknown"]


def test_new_answer_that_quotes_an_erased_message_is_withdrawn(ann, talk):
    history = hold("My refund account is XX6666 at Fenwick Bank.", "Noted.", "Again?", "It is XX6666 at Fenwick Bank.")
    talk.delete_message(talk.sync(history[:2], store=True)[0].id)
    assert sync(talk, history, store=True) == ["gone", "stored", "stored", "gone"]
    assert "XX6666" not in ann.context("refund account at Fenwick Bank").text


def test_forked_history_withdraws_later_messages_but_a_trimmed_one_does_not(talk):
    history = hold("Tea?", "Green.", "Cake?", "Lemon.", "Milk?", "No.")
    talk.sync(history, store=True)
    talk.sync(history[:1] + history[4:])
    talk.sync(history[:2], is_whole=False)
    talk.sync(hold("Tea?", "Green.", refs=False))
    assert len(list_live_texts(talk)) == 6
    talk.sync(history[:2] + hold("Pie?", "Apple."), store=True)
    assert list_live_texts(talk) == ["Tea?", "Green.", "Pie?", "Apple."]
    assert sync(talk, history, is_whole=False) == ["stored"] * 2 + ["abandoned"] * 4


def test_switching_back_to_a_branch_reinstates_it_and_withdraws_the_other(talk):
    first, second = hold("Dose?", "5000 mg.", "Sure?", "Yes."), hold("Dose?", "250 mg.")
    for history in (first, second, first[:2], second, first):
        talk.sync(history, store=True)
        assert list_live_texts(talk) == [message["content"] for message in history]


def test_an_undo_also_applies_to_a_branch_abandoned_earlier(ann, talk):
    first = hold("Where do refunds go?", "To XX6666.")
    talk.sync(first, store=True)
    talk.sync(hold("Where do refunds go?", "To your card."), store=True)
    ann.undo(conversation="chat").apply()
    assert sync(talk, first, store=True) == ["gone", "gone"]
    assert list_live_texts(talk) == []


def test_messages_without_refs_are_matched_by_text_and_order(ann, talk):
    added = talk.add_many(hold("Yes", "Fine.", "My account is XX6666.", "Noted.", "Yes", "Good.", refs=False))
    ann.undo(conversation="chat", since=added[2].created, until=added[3].created).apply()
    history = hold(
        "Yes", " Fine.\n", "My account is XX6666.", "Noted.", "Yes", "<think>Hm</think>Good.", "Yes", refs=False
    )
    result = talk.sync(history)
    assert [held.id for held in result] == [*(message.id for message in added), None]
    assert [held.state for held in result] == ["stored", "stored", "gone", "gone", "stored", "stored", "unknown"]
    assert sync(talk, [{"role": "user", "text": "Yes", "is_new": True}]) == ["unknown"]


@pytest.mark.parametrize("refs", [False, True])
def test_message_matched_by_text_is_reported_as_stored_until_it_is_erased(talk, refs):
    answer = talk.begin_turn("Tea?").finish("Green.")
    history = hold("Tea?", "Green.", refs=refs)
    assert sync(talk, history, store=refs) == ["stored", "stored"]
    history = [{**message, "was_stored": not refs} for message in history]
    assert sync(talk, history) == ["stored", "stored"]
    talk.delete_message(answer.id)
    assert sync(talk, history) == ["stored", "gone"]


@pytest.mark.parametrize("call_ids", ["a", "ab"])
def test_tool_results_in_a_user_message_are_stored_as_steps(talk, call_ids):
    calls = [{"type": "tool_use", "id": call_id, "name": "track", "input": {}} for call_id in call_ids]
    results = [{"type": "tool_result", "tool_use_id": call_id, "content": "ZX81"} for call_id in call_ids]
    history = hold("Where is my order?", calls, results, "Shipped.", refs=False)
    talk.sync([{**message, "ref": str(place)} for place, message in enumerate(history)], store=True)
    assert [message.role for message in talk.messages()] == ["user", "assistant", "tool", "assistant"]
    assert sync(talk, history) == ["stored"] * 4
    prompt = talk.begin_turn("Number?", window=8_000).messages[0]["content"]
    assert len(re.findall(r'track\({}\) returned: "?ZX81', prompt)) == len(call_ids)


def test_an_invalid_history_is_rejected(talk):
    with pytest.raises(Invalid, match="needs a `ref`"):
        talk.sync(hold("Tea?", refs=False), store=True)
    with pytest.raises(Invalid, match="several have 'Tea"):
        talk.sync(hold("Tea?", "Tea?"))
    with pytest.raises(Invalid, match="1000"):
        talk.sync(hold(*map(str, range(1_001))))
    assert talk.sync([], store=True) == talk.messages() == []
