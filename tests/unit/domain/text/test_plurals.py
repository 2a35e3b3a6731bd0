"""A noun in a message agrees with its count."""

import pytest

from mnemolog.domain.text.plurals import format_count, make_singular

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("noun", "plural"), [("fact", "facts"), ("memory", "memories"), ("day", "days"), ("index", "indexes")]
)
def test_only_one_is_singular(noun, plural):
    assert [format_count(count, noun) for count in (0, 1, 1200)] == [f"0 {plural}", f"1 {noun}", f"1,200 {plural}"]


@pytest.mark.parametrize(("category", "noun"), [("memories", "memory"), ("spaces", "space"), ("owner", "owner")])
def test_a_category_becomes_singular(category, noun):
    assert make_singular(category) == noun
