"""`normalize_unicode` matches `unicodedata`, but never passes it a long run of unordered combining marks."""

import random
import sys
import unicodedata

import pytest

from mnemolog.domain.text import normal_forms
from mnemolog.domain.text.normal_forms import normalize_unicode

pytestmark = pytest.mark.unit

MARKS = [
    character
    for character in map(chr, range(sys.maxunicode + 1))
    if unicodedata.combining(unicodedata.normalize("NFKD", character)[0])
]


@pytest.mark.parametrize("form", ["NFC", "NFD", "NFKC", "NFKD"])
def test_normalization_matches_unicodedata(form):
    chance = random.Random(form)
    others = "ae\u1ec7\u1fb7\u304b\uff76\u1100\u1161\ufb01\u00a8\u0b47\u0b3e =\u2260\u200d\ud800"
    for _ in range(100):
        marks = chance.sample(MARKS, 4) + list("\u0301\u0323\u0338\u0344\u0f73\uff9e")
        runs = ("".join(chance.choices(marks, k=chance.choice([0, 1, 2, 40, 100]))) for _ in range(6))
        text = "".join(chance.choice(others) + run for run in runs)
        assert normalize_unicode(form, text) == unicodedata.normalize(form, text)


def test_the_presort_covers_every_unicode_combining_mark():
    assert normal_forms._POSSIBLE_MARKS.fullmatch("".join(MARKS))


@pytest.mark.parametrize("form", ["NFC", "NFD", "NFKC", "NFKD"])
def test_a_long_text_is_normalized_in_slices_with_the_same_result(form, monkeypatch):
    monkeypatch.setattr(normal_forms, "_SLICE_CHARACTERS", 3)
    chance = random.Random(form)
    for _ in range(300):
        text = "".join(chance.choices("ae  \u0301\u0323\u00e9\ufdfa\u1100\u1161\u11a8\uff76\uff9e\u00a8", k=20))
        assert normalize_unicode(form, text) == unicodedata.normalize(form, text)
