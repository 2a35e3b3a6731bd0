"""Echoes between long texts are found without comparing every pair of pieces."""

import pytest

from mnemolog.service.echoes import comparison, repeats

pytestmark = pytest.mark.unit


def list_lines(pattern, count=120):
    return [
        pattern.format(f"{number:03}".translate(str.maketrans("0123456789", "bcdfghjklm"))) for number in range(count)
    ]


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch):
    monkeypatch.setattr(comparison, "_CHUNK_CHARACTERS", 300)
    monkeypatch.setattr(comparison, "_THOROUGH_WORDS", 20)


@pytest.mark.parametrize(
    ("statement", "repetition"),
    [
        ("My refunds go to account 66661234.", "I will send it to 66661234."),
        ("The house with the insulin and the syringes is in Kelderby.", "In Kelderby is the house with the insulin."),
    ],
)
@pytest.mark.parametrize("place", [0, 70, 120])
def test_one_repeated_sentence_is_found_in_any_piece(ann, statement, repetition, place):
    talk = ann.conversation("chat")
    said = talk.add("user", "\n".join([*list_lines("The boat is called Q{}a."), statement]))
    others = list_lines("The house is called X{}o.")
    talk.add("assistant", "\n".join(others))
    echo = talk.add("assistant", "\n".join([*others[:place], repetition, *others[place:]]))
    assert {item.id for item in ann.plan_erasure(about=said.id).items} == {said.id, echo.id}


def test_each_statement_of_a_long_source_is_compared_with_at_most_two_pieces(ann, monkeypatch):
    talk = ann.conversation("chat")
    said = talk.add("user", "\n".join(list_lines("The invoice is called Q{}a.")))
    talk.add("assistant", "\n".join(list_lines("The invoice is called X{}o.")))
    compared, find_matches = [], repeats.ParsedAnswer.find_matches

    def note_statements(answer, statements, *arguments):
        compared.extend(statements)
        return find_matches(answer, statements, *arguments)

    monkeypatch.setattr(repeats.ParsedAnswer, "find_matches", note_statements)
    ann.plan_erasure(about=said.id)
    assert 120 <= len(compared) <= 3 * 2 * 120  # Each statement is checked at up to three margins.
