"""Terms: which spellings of a word count as equal, in scripts with and without spaces."""

from __future__ import annotations

import pytest

from mnemolog.projections.words.scoring import TermIndex, select_best
from mnemolog.projections.words.terms import terms

pytestmark = pytest.mark.unit


def kept(*lots: list[str]) -> TermIndex:
    """Return an index of texts that were added in several batches."""
    texts = TermIndex()
    for lot in lots:
        texts.add(lot)
    return texts


@pytest.mark.parametrize(
    ("asked", "said"),
    [
        ("MULLER", "Herr Müller aus Graz"),
        ("Strasse", "Lange Straße 7"),
        ("katze", "Zwei Katzen."),
        ("inv-2024-0815", "Invoice INV-2024-0815 is paid"),
        ("0815", "Invoice INV-2024-0815 is paid"),
        ("café", "the cafe\u0301 at the corner"),
        ("東京", "来週は東京に行きます"),
        ("寿司", "私は寿司が大好きです"),
        ("กาแฟ", "ฉันชอบดื่มกาแฟ"),
        ("서울", "나는 서울에 산다"),
        ("Москва", "Живу в москве"),
        ("ＡＢＣ", "abc"),  # noqa: RUF001 -- under test
    ],
)
def test_a_word_is_found_despite_differences_in_case_accents_width_and_endings(asked: str, said: str) -> None:
    scores = kept(["Something else entirely 123", said]).scores(asked)
    assert scores[0] == 0 < scores[1]


def test_equal_texts_have_equal_terms_however_they_are_encoded() -> None:
    """Composed and decomposed characters are equal, but Japanese voicing marks are not treated as accents."""
    assert set(terms(["é"])) == set(terms(["e\u0301"]))
    assert set(terms(["が"])) == set(terms(["か\u3099"])) != set(terms(["か"]))


def test_texts_added_in_batches_score_the_same_as_texts_added_at_once() -> None:
    texts = [f"text {n} on {'tea' if n % 3 else 'coffee with 牛乳'} {'very ' * (n % 7)}" for n in range(50)]
    whole, grown = kept(texts), kept(texts[:20], texts[20:49], texts[49:])
    for query in ("tea", "coffee 牛", "text 49 very", "nothing"):
        assert whole.scores(query).tolist() == grown.scores(query).tolist()


def test_rare_words_score_higher_and_the_best_come_first() -> None:
    texts = ["my red car", "my red hat", "my old dog", "an odd cat"]
    assert select_best(kept(texts).scores("my hat"), 9) == [1, 0, 2]
    assert select_best(kept(texts).scores("my hat"), 1) == [1]
    assert select_best(kept([]).scores("my hat"), 9) == []
    assert select_best(kept([""]).scores("my hat"), 9) == []


@pytest.mark.parametrize(
    "names",
    [
        ("C++", "C#", "C", "F#", "F*"),
        ("3.11", "11.3", "3.1.1", "311", "3:11"),
        ("10.0.0.1", "10.0.1.0", "1.0.0.10"),
        ("2024-03-04", "2024-04-03"),
        ("A+", "A-", "AB+", "AB-"),
        ("-5", "+5", "5%", "$5", "€5", "5"),
        (".NET", "net", "@net", "#net"),
        ("☕", "❤", "🎉", "😢"),
        ("ann@bob.org", "bob@ann.org"),
    ],
)
def test_words_that_differ_in_symbols_or_digit_order_are_distinct(names):
    for form in ("Eve has {} now.", "Eve has {}.", "({}), says Eve"):
        texts = kept([form.format(name) for name in names])
        for place, name in enumerate(names):
            scores = texts.scores(name)
            assert scores[place] > max(*scores[:place], *scores[place + 1 :], 0), (form, name)


@pytest.mark.parametrize(
    ("marked", "bare"),
    [
        ("مُحَمَّد", "محمد"),
        ("أحمـــد", "احمد"),
        ("שָׁלוֹם", "שלום"),
        ("ज़रूर", "जरूर"),
        ("Donau\u00addampfer", "Donaudampfer"),
        ("❤\ufe0f", "❤"),
        ("Łódź Tromsø", "lodz tromso"),
        ("٢٣٤", "234"),
    ],
)
def test_diacritics_soft_hyphens_and_other_variant_forms_are_normalized(marked, bare):
    assert set(terms([marked])) == set(terms([bare])) != set()
