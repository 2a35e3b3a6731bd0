"""A block never shows a reply to another question than the one that it answered."""

import random
import re
from itertools import pairwise

import pytest

pytestmark = pytest.mark.unit
FORM = {"peanuts": "Yes.", "shellfish": "No.", "eggs": "Yes.", "milk": "No."}


@pytest.fixture
def say(call):
    def add(messages, conversation="form", user="ann"):
        return call("conversations.append", name=conversation, user=user, messages=messages)["items"]

    return add


@pytest.fixture
def form(say):
    return say(
        [
            {"role": role, "text": text, "metadata": {"role": role}}
            for food, reply in FORM.items()
            for role, text in (("assistant", f"Are you allergic to {food}?"), ("user", reply))
        ]
    )


@pytest.fixture
def read(call):
    def read_block(query="What are you allergic to?", **options):
        text = call("recall.context", query=query, user="ann", **options)["text"]
        return " ".join(re.sub(r".*: (Are you allergic to )?", "", line) for line in text.splitlines()[2:-1])

    return read_block


@pytest.mark.parametrize("roles", [("assistant", "user"), ("user", "assistant")])
def test_equal_replies_stay_with_their_questions_and_equal_exchanges_take_one_place(say, read, roles):
    for food, reply in [("peanuts", "Yes."), ("eggs", "No."), ("eggs", "Yes."), ("peanuts", "Yes.")]:
        say([{"role": roles[0], "text": f"Are you allergic to {food}?"}, {"role": roles[1], "text": reply}])
    assert read() == "eggs? No. eggs? Yes. peanuts? Yes."


def test_a_reply_is_not_passed_on_to_the_question_before_an_erased_one(call, form, read):
    for message in form[1:3]:
        call("conversations.delete_message", id=message["id"])
    assert read(threshold=0) == "peanuts? … No. eggs? Yes. milk? No."


def test_where_skip_last_and_exclude_hold_for_each_half(form, read):
    assert read(where={"role": "assistant"}) == "peanuts? … shellfish? … eggs? … milk?"
    assert read(where={"role": "user"}) == ""
    assert read(conversation="form", skip_last=3) == "peanuts? Yes. shellfish? No. eggs?"
    assert read(exclude=[{"id": message["id"], "version": 1} for message in form[1:6]]) == "peanuts? … milk? No."


def test_previous_messages_keep_their_equal_replies_and_come_once(form, read):
    assert read("hello", conversation="new", previous=6) == "shellfish? No. eggs? Yes. milk? No."
    assert read(conversation="new", previous=3) == "peanuts? Yes. shellfish? No. eggs? Yes. milk? No."


def test_a_small_budget_takes_both_halves_or_neither(form, read):
    blocks = {read(budget=budget) for budget in range(50, 200, 7)}
    assert len(blocks) > 3
    assert all(re.fullmatch(r"((… )?\w+\? (Yes|No)\. ?)*", block) for block in blocks)


def test_an_answer_was_given_both_halves(call, form):
    turn = call("turns.begin", name="later", user="ann", question="What are you allergic to?")
    assert [item["id"] for item in turn["given"]] == [message["id"] for message in form]


def test_the_answer_of_an_overlapping_turn_is_set_apart_from_the_later_question(call, read):
    chat = {"name": "chat", "user": "ann"}
    first, _ = (call("turns.begin", **chat, question=f"Are you allergic to {food}?") for food in ("eggs", "milk"))
    call("turns.finish", **chat, id=first["question"]["id"], answer="Yes.", given=[])
    assert read(threshold=0) == "eggs? milk? … Yes."


def make_chat(draw, subjects):
    """Return messages whose questions each have a number of their own, and whose replies repeat."""
    messages = []
    for _ in range(draw.randrange(2, 9)):
        asker, other = draw.sample(["assistant", "user"], 2)
        questions = [f"Shall we take {draw.choice(subjects)} {draw.randrange(10**6)}?" for _ in range(2)]
        question = ("Nothing happened. " * draw.choice([0, 40])).join(questions[: draw.choice([1, 2])])
        reply = draw.choice(["Yes", "No", "yes\n…\n", "…", f"Yes, {draw.choice(subjects)}" + " by all means" * 5])
        for role, text in [(asker, question), (other, reply)][: draw.choice([1, 2, 2, 2])]:
            messages.append({"role": role, "text": text, "metadata": {"kept": draw.random() < 0.7}})
    return messages


@pytest.mark.parametrize("seed", range(6))
def test_no_reply_follows_a_question_that_it_did_not_answer_without_a_mark(call, say, seed):
    draw, subjects = random.Random(seed), ["tea", "coffee", "the train"]
    stored = [message for name in "abc" for message in say(make_chat(draw, subjects), name)]
    for message in draw.sample(stored, len(stored) // 6):
        call("conversations.delete_message", id=message["id"])
    by_id = {message["id"]: message for message in stored}
    replies = gaps = 0
    for _ in range(15):
        context = call(
            "recall.context",
            query=f"Shall we take {draw.choice(subjects)}?",
            user="ann",
            budget=draw.choice([120, 250, 600, 5_000]),
            conversation=draw.choice("abz"),
            skip_last=draw.randrange(4),
            previous=draw.choice([0, 0, 3]),
            threshold=draw.choice([None, 0]),
            where=draw.choice([None, {"kept": True}]),
            exclude=[{"id": message["id"], "version": 1} for message in draw.sample(stored, 2)],
        )
        lines, items = context["text"].splitlines()[2:-1], iter(context["items"])
        assert all(re.fullmatch(r"…|# Chat \d|\[\d{4}-.*", line) for line in lines)
        messages = [by_id[next(items)["id"]] if line.startswith("[") else None for line in lines]
        assert next(items, None) is None
        for (line, above), (_, below) in pairwise(zip(lines, messages, strict=True)):
            gaps += line == "…"
            if above and below:
                assert (below["conversation"], below["number"]) == (above["conversation"], above["number"] + 1)
                if asked := re.findall(r"\d+\?", line):
                    assert asked[-1] == re.findall(r"\d+\?", above["text"])[-1]
                    replies += 1
    assert min(replies, gaps) > 0
