"""Texts are matched by a longest common subsequence."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.service.turns.matching import match_messages
from mnemolog.service.turns.models import HeldMessage

pytestmark = pytest.mark.unit


def count_common(left, right):
    lengths = [0] * (len(right) + 1)
    for one in left:
        previous = lengths[:]
        for place, other in enumerate(right, 1):
            lengths[place] = previous[place - 1] + 1 if one == other else max(previous[place], lengths[place - 1])
    return lengths[-1]


def match(held, stored):
    rows = [{"id": str(place), "role": "USER", "content": text, "metadata": None} for place, text in enumerate(stored)]
    matches = match_messages([HeldMessage(role="user", text=text) for text in held], rows)
    return [row and int(row["id"]) for row in matches]


@given(st.text("abc", max_size=12), st.text("abc", max_size=12))
def test_as_many_texts_as_possible_are_matched_in_order(held, stored):
    pairs = [(text, place) for text, place in zip(held, match(held, stored), strict=True) if place is not None]
    assert len(pairs) == count_common(held, stored)
    assert all(stored[place] == text for text, place in pairs)
    assert all(earlier < later for (_, earlier), (_, later) in pairwise(pairs))


def test_an_extra_duplicate_is_new_and_a_trimmed_history_matches_the_stored_suffix():
    assert match("aaa", "aa") == [0, 1, None]
    assert match("ab", "abab") == [2, 3]
