"""Each way to write an operator or a key in a condition selects the same rows."""

import pytest

from mnemolog.domain.values.condition_parser import parse


@pytest.mark.parametrize(
    ("spellings", "matches"),
    [
        ("$eq eq = ==", [2]),
        ("$ne ne !=", [1, 3]),
        ("$gt gt GT >", [3]),
        ("$gte gte >=", [2, 3]),
        ("$lt lt <", [1]),
        ("$lte lte <=", [1, 2]),
    ],
)
def test_every_spelling_of_a_comparison_selects_the_same_rows(spellings, matches):
    for spelling in spellings.split():
        condition = parse({"age": {spelling: 2}}, None)
        assert [age for age in (1, 2, 3) if condition.holds({"age": age})] == matches, spelling


def test_below_the_root_a_key_may_look_like_another_query_language():
    condition = parse({"$": {"calls[0]": 3}}, None)
    assert [condition.holds(row) for row in ({"calls[0]": 3}, {"calls": [3]})] == [True, False]
