"""A context block never shows a reply under a question that it did not answer."""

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
def test_identical_replies_keep_their_questions_and_identical_exchanges_appear_once(say, read, roles):
    for food, reply in [("peanuts", "Yes."), ("eggs", "No."), ("eggs", "Yes."), ("peanuts", "Yes.")]:
        say([{"role": roles[0], "text": f"Are you allergic to {food}?"}, {"role": roles[1], "text": reply}])
    assert read() == "eggs? No. eggs? Yes. peanuts? Yes."


def test_a_reply_is_not_attached_to_the_question_before_an_erased_one(call, form, read):
    for message in form[1:3]:
        call("conversations.delete_message", id=message["id"])
    assert read(threshold=0) == "peanuts? … No. eggs? Yes. milk? No."


def test_context_filters_apply_to_both_question_and_reply(form, read):
    assert read(where={"role": "assistant"}) == "peanuts? … shellfish? … eggs? … milk?"
    assert read(where={"role": "user"}) == ""
    assert read(conversation="form", skip_last=3) == "peanuts? Yes. shellfish? No. eggs?"
    assert read(exclude=[{"id": message["id"], "version": 1} for message in form[1:6]]) == "peanuts? … milk? No."


def test_previous_option_keeps_identical_replies_and_repeats_no_exchange(form, read):
    assert read("hello", conversation="new", previous=6) == "shellfish? No. eggs? Yes. milk? No."
    assert read(conversation="new", previous=3) == "peanuts? Yes. shellfish? No. eggs? Yes. milk? No."


def test_a_small_budget_includes_both_question_and_reply_or_neither(form, read):
    blocks = {read(budget=budget) for budget in range(50, 200, 7)}
    assert len(blocks) > 3
    assert all(re.fullmatch(r"((… )?\w+\? (Yes|No)\. ?)*", block) for block in blocks)


def test_an_answers_sources_include_both_question_and_reply(call, form):
    turn = call("turns.begin", name="later", user="ann", question="What are you allergic to?")
    assert [item["id"] for item in turn["given"]] == [message["id"] for message in form]


def test_the_answer_of_an_overlapping_turn_appears_under_its_own_question(call, read):
    chat = {"name": "chat", "user": "ann"}
    first, _ = (call("turns.begin", **chat, question=f"Are you allergic to {food}?") for food in ("eggs", "milk"))
    call("turns.finish", **chat, id=first["question"]["id"], answer="Yes.", given=[])
    assert read(threshold=0) == "eggs? Yes. … milk?"


def write_chat(*lines):
    return [{"role": "user" if line[0] == "u" else "assistant", "text": line[2:]} for line in lines]


@pytest.mark.parametrize("between", [(), ("a Gladly.", "u At seven.")])
def test_identical_exchanges_in_different_chats_each_keep_their_own_context(say, read, between):
    for guest, reply in [("my son Tom", "Yes."), ("Sue", "Yes."), ("me", "No.")]:
        say(write_chat(f"u Book a table for {guest}.", *between, "a Any allergy to peanuts?", f"u {reply}"), guest)
    block = read("Does my son Tom have an allergy to peanuts?")
    assert re.search(r"my son Tom\.[^#]* Any allergy to peanuts\? Yes\.", block)
    assert block.count("peanuts? Yes.") == 2


def test_an_exchange_is_shown_with_its_own_subject_despite_a_later_duplicate(say, read):
    for fix, reply in [("login", "No."), ("typo", "yes please"), ("billing", "No.")]:
        say(write_chat(f"a The {fix} fix is ready.", "a Want me to merge it?", f"u {reply}"))
    assert "The login fix is ready. Want me to merge it? No." in read("Did I want to merge the login fix?")


@pytest.mark.parametrize(
    "replies",
    [
        ("u No.", "u Sorry, I meant yes."),
        ("u Hmm", "u No.", "u Sorry, yes."),
        ("a Take your time.", "u Yes."),
        ("u Yes. Why?", "a For the menu."),
        ("u Is that a nut?", "a No. Does it matter?", "u Then yes."),
    ],
)
def test_a_question_is_recalled_with_all_of_its_short_replies_or_not_at_all(say, read, replies):
    say(
        write_chat(
            "a Are you allergic to peanuts?",
            *replies,
            "a Noted, and the hotel by the sea is booked for the whole week.",
        )
    )
    exchange = " ".join(["peanuts?", *(reply[2:] for reply in replies)])
    blocks = {read("allergic to peanuts", budget=budget) for budget in range(60, 200, 12)}
    assert {block[: len(exchange)] for block in blocks} == {"", exchange}


def test_a_long_run_of_questions_is_split_to_fit_the_budget(say, read):
    say(write_chat(*(f"{'au'[number % 2]} Is it room {number}?" for number in range(100, 140))))
    assert "room 121? Is it room 122?" in read("Is it room 121?", budget=200)


@pytest.mark.parametrize(("mark", "is_question"), [(";", True), ("\u037e", True), (".", False)])
def test_a_greek_question_is_recalled_with_its_reply(say, read, mark, is_question):
    say(write_chat(f"a Έχετε αλλεργία στα φιστίκια{mark}", "u Βεβαίως"))
    assert read("αλλεργία φιστίκια").endswith("Βεβαίως") == is_question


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
def test_a_gap_marker_separates_a_reply_from_any_question_it_did_not_answer(call, say, seed):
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
