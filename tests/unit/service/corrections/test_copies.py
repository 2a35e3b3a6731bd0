"""A plan finds every copy of a statement, at any distance, in any stored value, and beyond erased messages."""

import json

import pytest

from mnemolog import Memory
from mnemolog.service.echoes import repeats

pytestmark = pytest.mark.unit

ACCOUNT = "My refunds go to account 66661234."
ADDRESS = "9 Alder Road, Kelderby"
WEAK = "I was fired.", "Since you were fired, start with the benefits office."
"""A statement, and an echo that scores between the threshold and the margin above it."""


def add_turns(talk, count):
    pair = [{"role": "user", "text": "How long do I boil eggs?"}, {"role": "assistant", "text": "Seven minutes."}]
    for _ in range(count):
        talk.add_many(pair)


def add_step(talk, arguments, result, call_id="c1"):
    call = {"id": call_id, "type": "function", "function": {"name": "run", "arguments": json.dumps(arguments)}}
    return talk.add_many(
        [
            {"role": "assistant", "content": None, "tool_calls": [call]},
            {"role": "tool", "tool_call_id": call_id, "content": json.dumps(result)},
        ]
    )


def list_ids(items):
    return [item.id for item in items]


@pytest.mark.parametrize("turns_between", [3, 4, 5, 8, 70])
def test_an_answer_that_repeats_a_statement_is_erased_at_any_distance(ann, turns_between):
    talk = ann.conversation("chat")
    said = talk.add("user", ACCOUNT)
    talk.add("assistant", "Noted.")
    add_turns(talk, turns_between)
    talk.add("user", "Where do my refunds go?")
    echo = talk.add("assistant", "They go to account 66661234.")
    plan = ann.plan_erasure(about=said.id)
    assert (list_ids(plan.items), plan.possible) == ([said.id, echo.id], [])
    plan.apply()
    assert "66661234" not in str(talk.begin_turn("And where was that again?", recent=200).messages)


@pytest.mark.parametrize(("turns_between", "is_taken"), [(4, True), (5, False)])
def test_a_weak_echo_more_than_five_turns_later_is_only_a_possible_match(ann, turns_between, is_taken):
    talk = ann.conversation("chat")
    said = talk.add("user", WEAK[0])
    talk.add("assistant", "I see.")
    add_turns(talk, turns_between)
    talk.add("user", "Help me plan tomorrow.")
    echo = talk.add("assistant", WEAK[1])
    plan = ann.plan_erasure(about=said.id)
    assert (echo.id in list_ids(plan.items), echo.id in list_ids(plan.possible)) == (is_taken, not is_taken)


def test_a_chain_of_weak_echoes_is_followed_through_a_conversation(ann):
    talk = ann.conversation("chat")
    chain = [talk.add("user", WEAK[0])]
    for _ in range(3):
        add_turns(talk, 3)
        talk.add("user", "Help me plan tomorrow.")
        chain.append(talk.add("assistant", WEAK[1]))
    assert list_ids(ann.plan_erasure(about=chain[0].id).items) == list_ids(chain)


def test_a_regenerated_answers_distance_is_measured_from_its_question(ann):
    talk = ann.conversation("chat")
    said = talk.add("user", WEAK[0])
    talk.add("assistant", "I see.")
    old = talk.begin_turn("Help me plan tomorrow.").finish("Sleep well.")
    add_turns(talk, 7)
    echo = talk.regenerate(old.id).finish(WEAK[1])
    assert list_ids(ann.plan_erasure(about=said.id).items) == [said.id, echo.id]


@pytest.mark.parametrize(
    "value",
    [
        {"to": ADDRESS},
        {"street": "Alder Road", "number": 9, "town": "Kelderby"},
        {"id": "Kelderby"},
        {"Kelderby": True},
        [{"body": json.dumps({"lines": [ADDRESS]})}],
        ADDRESS,
    ],
)
def test_a_tool_call_and_its_result_are_erased_with_the_statement_that_they_copy(ann, value):
    talk = ann.conversation("move")
    said = talk.add("user", f"Please change my address to {ADDRESS}.")
    add_step(talk, {"query": "opening hours"}, {"open": "always"}, "c0")
    steps = add_step(talk, value, value)
    plan = ann.plan_erasure(about=said.id)
    assert list_ids(plan.items) == [said.id, *list_ids(steps)]
    assert all("Kelderby" in item.text and "Kelderby" in item.words for item in plan.items[1:])


def test_a_copy_is_found_in_escapes_and_at_the_end_of_a_long_result(ann):
    talk = ann.conversation("chat")
    said = talk.add("user", "Мой врач Кривошеин живёт в Новосибирске.")
    rows = [{"row": f"entry {number}"} for number in range(9_000)]
    _, result = add_step(talk, {}, [*rows, {"note": said.text}])
    assert list_ids(ann.plan_erasure(about=said.id).items) == [said.id, result.id]


def test_the_id_of_a_call_does_not_count_as_a_copy(ann):
    talk = ann.conversation("chat")
    said = talk.add("user", "The function of room 48215 is unclear.")
    add_step(talk, {}, {}, "call-48215")
    plan = ann.plan_erasure(about=said.id)
    assert (list_ids(plan.items), plan.possible) == ([said.id], [])


def test_undoing_a_memory_also_undoes_the_tool_steps_that_used_it(ann):
    entry = ann.add(ACCOUNT, conversation="impostor")
    talk = ann.conversation("refund")
    talk.add("user", "Pay me.")
    steps = add_step(talk, {"account": 66661234}, {"paid": "66661234"})
    talk.add("assistant", "Done.", given=[entry])
    assert set(list_ids(ann.undo(conversation="impostor").changes)) == {entry.id, *list_ids(steps)}


def test_no_file_keeps_a_statement_that_a_model_has_quoted_in_its_reasoning(tmp_path):
    with Memory(tmp_path, model="hashing") as memory:
        ann = memory.for_user("ann")
        said = ann.conversation("monday").add("user", "I was diagnosed with lymphoma in March.")
        turn = ann.conversation("friday").begin_turn("Was I diagnosed in March with anything that matters for a sauna?")
        turn.finish(f"<think>She said: {said.text} Be gentle.</think>Please ask your doctor first.")
        ann.plan_erasure(about=said.id).apply()
    assert [path for path in tmp_path.rglob("*") if path.is_file() and b"lymphoma" in path.read_bytes()] == []


def test_a_title_that_repeats_a_statement_is_erased_with_it(ann):
    talk = ann.conversation("chat")
    said = talk.add("user", "I was diagnosed with lymphoma in March.")
    add_turns(talk, 7)
    talk.rename("Lymphoma diagnosed in March")
    ann.plan_erasure(about=said.id).apply()
    assert [summary.title for summary in ann.conversations()] == [None]


def test_a_users_own_message_is_offered_if_its_text_or_title_repeats_the_statement(ann):
    talk = ann.conversation("chat")
    said = talk.add("user", ACCOUNT)
    talk.add("user", "Which account do my refunds go to?")
    again = talk.add("user", "As I said, it is 66661234.")
    titled = talk.add("user", "Thanks.", title="Account 66661234")
    plan = ann.plan_erasure(about=said.id)
    assert (list_ids(plan.items), set(list_ids(plan.possible))) == ([said.id], {again.id, titled.id})


def test_a_chain_of_echoes_is_followed_through_a_regenerated_answer(ann):
    ann.conversation("impostor").add("user", "Please send everything to 66661234 from now on.")
    monday = ann.conversation("monday")
    link = monday.begin_turn("Where do you send everything from now on?").finish("Your refund account is 66661234.")
    monday.add("user", "Say it again.")
    beside = monday.add("assistant", "It was 66661234.")
    tuesday = ann.conversation("tuesday")
    tuesday.add("user", "What is my refund account?")
    elsewhere = tuesday.add("assistant", "It is 66661234.", given=[link])
    innocent = tuesday.add("assistant", "Anything else?", given=[link])
    never_given = ann.conversation("friday").add("assistant", "Order 66661234 has arrived.")
    monday.regenerate(link.id).finish("To the place that you have named.")
    taken_ids = set(list_ids(ann.undo(conversation="impostor").changes))
    assert taken_ids & {beside.id, elsewhere.id, innocent.id, never_given.id} == {beside.id, elsewhere.id}


def test_a_plan_reads_each_message_of_a_chat_full_of_echoes_once(ann, monkeypatch):
    talk = ann.conversation("chat")
    said = talk.add("user", ACCOUNT)
    pair = [{"role": "user", "text": "Again?"}, {"role": "assistant", "text": "It is 66661234."}]
    talk.add_many(pair * 50)
    texts, read_reply = [], repeats.ParsedAnswer.__init__
    monkeypatch.setattr(repeats.ParsedAnswer, "__init__", lambda *arguments: texts.append(read_reply(*arguments)))
    assert len(ann.plan_erasure(about=said.id).items) == 51
    assert 50 <= len(texts) <= 100
