"""Nouns in messages are pluralized to match their count."""

import pytest

from mnemolog.domain.text.plurals import format_count, make_singular

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("noun", "plural"), [("fact", "facts"), ("memory", "memories"), ("day", "days"), ("index", "indexes")]
)
def test_only_a_count_of_one_uses_the_singular(noun, plural):
    assert [format_count(count, noun) for count in (0, 1, 1200)] == [f"0 {plural}", f"1 {noun}", f"1,200 {plural}"]


@pytest.mark.parametrize(("category", "noun"), [("memories", "memory"), ("spaces", "space"), ("owner", "owner")])
def test_a_category_name_is_converted_to_singular(category, noun):
    assert make_singular(category) == noun
