"""Each reply is listed under its question, or where that question used to be."""

import pytest

from mnemolog.domain.chat.transcript import order_rows

pytestmark = pytest.mark.unit
UNUSED_ID = "f0000000-0000-imported"


def make_id(milliseconds, name):
    return f"01a2dacb-{milliseconds:04x}-{name}"


def ask(number, milliseconds, name):
    return {"id": make_id(milliseconds, name), "number": number, "role": "USER"}


def answer(number, milliseconds, name, question):
    return {"id": make_id(milliseconds, name), "number": number, "role": "ASSISTANT", "question": question}


def list_numbers(*rows):
    return [row["number"] for row in order_rows(rows)]


def test_a_reply_is_listed_first_if_its_question_is_on_an_earlier_page():
    assert list_numbers(ask(5, 2, "b"), answer(6, 3, "c", make_id(1, "a"))) == [6, 5]


def test_a_reply_is_listed_first_if_its_batched_question_is_on_an_earlier_page():
    question = make_id(1, "z")
    assert list_numbers(ask(5, 1, "b"), answer(6, 3, "c", question), answer(8, 4, "d", question)) == [6, 8, 5]


@pytest.mark.parametrize("answered", [1, 9], ids=["in the batch", "later"])
@pytest.mark.parametrize("name", ["a", "z"])
def test_a_reply_stays_in_place_if_its_question_is_erased_from_a_batch(name, answered):
    rows = ask(0, 1, "m"), ask(1, 1, "n"), answer(3, answered, "o", make_id(1, name)), ask(4, answered, "p")
    assert list_numbers(*rows) == [0, 1, 3, 4]


def test_a_late_reply_is_listed_in_the_place_of_its_erased_question():
    assert list_numbers(ask(0, 1, "a"), ask(2, 3, "c"), ask(3, 4, "d"), answer(4, 5, "e", make_id(2, "b"))) == [
        0,
        4,
        2,
        3,
    ]


def test_a_reply_whose_question_was_erased_before_an_import_stays_in_place():
    rows = ask(0, 1, "a"), answer(1, 1, "b", UNUSED_ID), answer(3, 3, "d", make_id(2, "c"))
    assert list_numbers(*rows) == [0, 1, 3]
