"""An answer appears with its own question in contexts and list pages, whatever was stored between them."""

import random

import pytest

from mnemolog.client import Invalid
from mnemolog.service.conversations import turn_pages
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
TURNS = [
    ("Does the Brunello kettle work on an induction hob?", "No, sorry.", "Brunello kettle"),
    ("Is the warranty on my espresso grinder still valid?", "Yes, until March 2028.", "espresso grinder warranty"),
    ("Are the lemon biscuits free of peanuts?", "They are not.", "lemon biscuits"),
    ("Which gate does my flight to Lisbon leave from?", "B27.", "Lisbon flight"),
]


def use_tools(talk):
    for question, answer, _ in TURNS:
        turn = talk.begin_turn(question)
        for number, words in enumerate(("One moment.", None, "Nearly there.")):
            turn.finish(call_tool(f"c{number}", words))
            turn.add_result(turn.calls[0], "ok")
        turn.finish(answer)


def regenerate_all(talk):
    old_answers = [talk.begin_turn(question).finish("Hm.") for question, _, _ in TURNS]
    for old_answer, (_, answer, _) in zip(old_answers, TURNS, strict=True):
        talk.regenerate(old_answer.id).finish(answer)


def overlap(talk):
    turns = [talk.begin_turn(question) for question, _, _ in TURNS]
    for turn, (_, answer, _) in zip(turns, TURNS, strict=True):
        turn.finish(answer)


def read_pages(talk, **options):
    pages = [talk.messages(**options)]
    while pages[-1].next:
        pages.append(talk.messages(**options, after=pages[-1].next))
    return pages


@pytest.mark.parametrize("store", [use_tools, regenerate_all, overlap])
def test_a_short_answer_is_recalled_directly_under_its_question(ann, talk, store):
    store(talk)
    ann.wait_indexed()

    for question, answer, query in TURNS:
        lines = ann.context(query, budget=300).text.splitlines()
        assert answer in next(lines[place + 1] for place, line in enumerate(lines) if question in line)


def chat_at_random(talk, seed):
    dice, turns = random.Random(seed), []
    for number in range(40):
        action = dice.choice(["ask", "ask", "answer", "answer", "call", "regenerate"]) if turns else "ask"
        if action == "ask":
            turns.append(talk.begin_turn(f"Question {number}", include="memories"))
        elif action == "regenerate":
            talk.regenerate(dice.choice(turns).question.id, include="memories").finish(f"Again {number}")
        else:
            dice.choice(turns[-3:]).finish(call_tool(f"c{number}") if action == "call" else f"Answer {number}")


@pytest.mark.parametrize("seed", range(2))
def test_pages_are_full_and_concatenate_to_the_whole_conversation(talk, seed, monkeypatch):
    chat_at_random(talk, seed)
    whole = talk.messages()
    assert [message.number for message in whole] != sorted(message.number for message in whole)
    monkeypatch.setattr(turn_pages, "ROWS_AT_ONCE", 5)

    for limit in (1, 2, 7):
        for order, expected in (("oldest", whole), ("newest", whole[::-1])):
            pages = read_pages(talk, limit=limit, order=order)
            assert [message for page in pages for message in page] == expected
            assert {len(page) for page in pages[:-1]} == {limit}


@pytest.mark.parametrize("order", ["oldest", "newest"])
def test_a_reply_that_is_too_far_from_its_question_is_still_listed_once(talk, order, monkeypatch):
    chat_at_random(talk, 2)
    ids = sorted(message.id for message in talk.messages())
    monkeypatch.setattr(turn_pages, "MOST_DISTANCE", 6)

    assert sorted(message.id for page in read_pages(talk, limit=3, order=order) for message in page) == ids


def test_a_cursor_survives_the_erasure_of_its_message_and_a_malformed_one_is_rejected(talk):
    regenerate_all(talk)
    page = talk.messages(limit=2)
    talk.delete_message(page[-1].id)

    assert [message.text for message in talk.messages(limit=2, after=page.next)] == [*TURNS[1][:2]]
    with pytest.raises(Invalid, match="`next` cursor from the previous page"):
        talk.messages(limit=2, after=f"{page.next}_")
