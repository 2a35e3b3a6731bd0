"""Recognize languages and scripts without a list of word frequencies, and compare texts in them.

Without a list, a rare word cannot be told from an everyday word. Length is the only hint, and too weak to erase by.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Container
from functools import cache

from mnemolog.projections.words.rarity import is_listed, list_commonest_words
from mnemolog.projections.words.splitting import extract_letters, find_runs, find_words, is_unspaced, normalize_text
from mnemolog.projections.words.telling import find_telling_words

_SAMPLED_CHARACTERS = 1_000
_LISTED_SHARE = 0.5
"""Lists have most of the longer words in their own language's texts. A close relative, such as Afrikaans, may pass."""
_LONG_WORD_LETTERS = 4
"""A shorter word is in some language's list by chance."""
_STOP_WORD_LETTERS = 3
_LETTER_WEIGHT = 0.4
_RUN_CHARACTERS = 5


def has_listed_script(word: str) -> bool:
    """Tell whether any list is in a word's script. Thai, Telugu and Amharic are among those that have none."""
    return word[0].isascii() or _name_script(word[0]) in _collect_listed_scripts()


def is_in_listed_language(text: str, language: str, ignored_words: Container[str] = ()) -> bool:
    """Tell whether a language's list, or the English one, has enough of a text's words to be the right list."""
    votes = []
    for word in set(find_words(normalize_text(text[:_SAMPLED_CHARACTERS]))):
        if is_unspaced(word):
            votes.append(has_listed_script(word))
        elif len(word) >= _STOP_WORD_LETTERS and not any(map(str.isdigit, word)):
            telling_word = next(iter(find_telling_words(word)), None)
            if telling_word is None:
                votes.append(True)
            elif len(word) >= _LONG_WORD_LETTERS and telling_word not in ignored_words:
                votes.append(is_listed(telling_word, language))
    return sum(votes) >= _LISTED_SHARE * len(votes)


def guess_weights(weights: dict[str, float], statement: str, sentence: str) -> dict[str, float]:
    """Return shared words with weights by their length. Pairs of characters count only within a longer shared run."""
    runs = _list_runs(statement) & _list_runs(sentence) if any(map(is_unspaced, weights)) else set()
    pairs = {run[start : start + 2] for run in runs for start in range(len(run) - 1)}
    return {
        word: min(weight, _LETTER_WEIGHT * len(word))
        for word, weight in weights.items()
        if word in pairs or not is_unspaced(word)
    }


def is_quoted(statement: str, text: str) -> bool:
    """Tell whether a text has all of a statement's words in their order. Spaces and punctuation do not matter."""
    return extract_letters(statement) in extract_letters(text)


def _list_runs(text: str) -> set[str]:
    return {
        run[start : start + _RUN_CHARACTERS]
        for run, _ in find_runs(normalize_text(text))
        if run
        for start in range(max(1, len(run) - _RUN_CHARACTERS + 1))
    }


def _name_script(character: str) -> str:
    return unicodedata.name(character, "").partition(" ")[0]


@cache
def _collect_listed_scripts() -> frozenset[str]:
    return frozenset(_name_script(word[0]) for word in list_commonest_words())
