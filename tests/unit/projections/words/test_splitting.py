"""Search, phrase matching and echo detection split words identically in every script."""

import unicodedata

import pytest

from mnemolog.projections.words.content_words import cut_text, find_content_words, split_sentences
from mnemolog.projections.words.splitting import find_words, is_word_character
from mnemolog.projections.words.terms import terms
from mnemolog.recall.language.wording import split_words
from mnemolog.service.corrections import phrases
from mnemolog.service.corrections.phrases import Phrase

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("text", ["मेरी बेटी मीरा।", "আমার মেয়ে মীরা।", "என் மகள் மீரா.", "నా కూతురు మీరా", "ދިވެހި ބަސް ބުނެ"])
def test_a_word_keeps_its_vowel_signs_but_not_a_trailing_full_stop(text):
    words = [word.rstrip("।.") for word in text.split()]
    assert len(split_words(text)) == len(find_content_words(text)) == len(words)
    assert set(split_words(text)) == find_content_words(text) == find_content_words(" ".join(words))
    assert len(terms([text], whole=True)) == len(words)


def test_the_word_pattern_matches_the_same_characters_as_the_search():
    characters = [
        character for character in map(chr, range(0x10000)) if unicodedata.category(character) not in {"Cs", "Cn"}
    ]
    assert find_words(" ".join(characters)) == list(filter(is_word_character, characters))


def test_a_sentence_ends_at_the_full_stop_of_its_script():
    assert split_sentences("मैं ठीक हूँ।तुम कैसे हो") == ["मैं ठीक हूँ", "तुम कैसे हो"]


@pytest.mark.parametrize(
    ("text", "pieces"),
    [("", []), ("Aaa b c. Dd. Ee", ["Aaa b c. ", "Dd. Ee"]), ("aaa bb cc ddd", ["aaa bb ", "cc ddd"])],
)
def test_a_long_text_is_cut_after_a_sentence_or_else_a_word(text, pieces):
    assert cut_text(text, 5) == pieces


@pytest.mark.parametrize(
    ("phrase", "text", "resembles"),
    [
        ("4111111111111111", "My card is 4111 1111 1111 1111.", True),
        ("4111-1111-1111-1111", "Card 4111111111111111", True),
        ("GB82WEST12345698765432", "GB82 WEST 1234 5698 7654 32", True),
        ("5551234567", "Call (555) 123-4567.", True),
        ("4821", "\u0664\u0668\u0662\u0661", True),
        ("Núñez", "Mi jefe, Nunez, está enfermo.", True),
        ("Nunez", '{"boss": "N\\u00fa\\u00f1ez"}', True),
        ("Walesa", "Lech Wałęsa", True),
        ("Zoe", "Zoë", True),
        ("محمد", "مُحَمَّد", True),
        ("Meyer-Landrut", "Anna Meyer Landrut", True),
        ("the rapist", "therapist", False),
        ("3.5", "Room 1357", False),
        ("C++", "A cat", False),
        ("\u0301", "any text", False),
        ("मीरा", "मेरी", False),
    ],
)
def test_a_text_resembles_a_phrase_if_it_differs_only_in_ways_that_search_ignores(phrase, text, resembles):
    assert (Phrase(phrase).is_in(text), Phrase(phrase).resembles(text)) == (False, resembles)


def test_phrase_matching_skips_the_layout_check_if_the_letters_differ(monkeypatch):
    phrase = Phrase("Ann's locker-code is 4711")
    assert phrase.is_in("> ANN\u2019S locker\u2010code\n>  is 47\u00ad11.")

    monkeypatch.setattr(phrases, "_list_readings", None)
    assert not phrase.is_in("Ann's locker-code is\n4712")
