"""Recognize languages and scripts without a list of word frequencies, and compare texts in them.

Without a list, we cannot distinguish rare words from everyday ones. Length is the only hint, and is too weak to justify
an erasure.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Container, Mapping
from functools import cache, cached_property
from typing import NamedTuple

from mnemolog.projections.words.content_words import find_content_words, find_figures, find_neighbours
from mnemolog.projections.words.splitting import extract_letters, find_runs, find_words, is_unspaced, normalize_text
from mnemolog.service.echoes.rarity import get_listed_rarity, is_commonest, list_commonest_words


class _Odds(NamedTuple):
    """The log odds that a text is in a language, depending on how one of its words is listed.

    `common` and `rare` apply to words in the language's list. `english` applies to words that are only in the English
    list, and `unknown` to words in neither.
    """

    common: float
    rare: float
    english: float
    unknown: float


_ODDS_BY_LETTERS = {
    9: _Odds(2, 2, 0.5, -1),
    6: _Odds(2, 2, 0.5, -1.5),
    4: _Odds(2, 1, 0, -2.5),
    3: _Odds(1.25, -0.5, -1.5, -3.5),
    2: _Odds(0.5, -1.5, -1.5, -2.5),
}
"""The odds by minimum word length. Short words appear in lists by chance, and long ones are often unlisted.

The odds are rounded from counts in Django's translations and the Universal Declaration of Human Rights.
"""
_COMMON_RARITY = 4
"""A listed word below this rarity is `common` in `_Odds`, and any other is `rare`."""
_ENGLISH_ODDS = 3
"""The prior for English, which is also the default for commands, identifiers and texts without common words."""
_CLEAR_ODDS = 6
"""The log odds at which a single text is enough to identify its language."""
_NAME_LETTERS = 4
"""A shared word of this length may be a repeated name, so it says nothing about the language."""
_UNLISTED_SCRIPT_SHARE = 1 / 3
"""A sentence counts as unlisted if more than this fraction of its letters are in an unlisted script."""
_SAMPLED_CHARACTERS = 1_000
"""How much of the start of a text is used to judge its language or script."""
_LETTER_WEIGHT = 0.4
"""The maximum weight per letter for a word of unknown rarity."""
_RUN_CHARACTERS = 5
"""The number of consecutive characters that two texts must share in an unspaced script.

Shorter runs must match fully.
"""


def has_listed_script(word: str) -> bool:
    """Return whether any word list uses a word's script. For example, there is no list for Thai, Telugu or Amharic."""
    return word[0].isascii() or _name_script(word[0]) in _collect_listed_scripts()


def is_in_unlisted_script(sentence: str) -> bool:
    """Return whether a sentence is written in a script without a word list, rather than just quoting a name in it."""
    if sentence.isascii():
        return False
    words = [word for word in find_words(normalize_text(sentence[:_SAMPLED_CHARACTERS])) if not word.isdigit()]
    unlisted_letters = sum(len(word) for word in words if not has_listed_script(word))
    return unlisted_letters > _UNLISTED_SCRIPT_SHARE * sum(map(len, words))


class LanguageFit:
    """The evidence that a text is in a listed language, rather than in another that shares some of its words."""

    def __init__(self, text: str, language: str) -> None:
        self._prior = _ENGLISH_ODDS if language == "en" else 0
        self._odds: dict[str, float] = {}
        for word in dict.fromkeys(find_words(normalize_text(text[:_SAMPLED_CHARACTERS]))):
            if is_unspaced(word):  # Weight unspaced text by length, since it contains several words.
                self._odds[word] = len(word) if has_listed_script(word) else -len(word)
            elif not any(map(str.isdigit, word)):
                content_word = next(iter(find_content_words(word)), None)
                self._odds[content_word or word] = _weigh_word(word, content_word, language)

    def is_clear(self, shared_words: Container[str] = ()) -> bool:
        """Return whether the text is enough to show that it is in this language."""
        return self._add_odds(self._odds, shared_words) >= _CLEAR_ODDS

    def is_likely_with(self, other: LanguageFit, shared_words: Container[str]) -> bool:
        """Return whether two texts are probably in this language, either on their own or taken together."""
        is_likely = self._add_odds(self._odds | other._odds, shared_words) >= 0
        return is_likely or self.is_clear(shared_words) or other.is_clear(shared_words)

    def _add_odds(self, odds_by_word: Mapping[str, float], shared_words: Container[str]) -> float:
        """Return the prior plus the words' log odds. Shared words that may be names never lower the result."""
        evidence = []
        for word, odds in odds_by_word.items():
            may_be_name = len(word) >= _NAME_LETTERS and word in shared_words
            if odds > 0 or not may_be_name:
                evidence.append(odds)
        return self._prior + sum(evidence)


class Sentence:
    """A sentence and its content words. Other properties are computed lazily and cached, because it may be long."""

    def __init__(self, text: str, words: frozenset[str]) -> None:
        self.text = text
        self.words = words
        self._fits: dict[str, LanguageFit] = {}

    @cached_property
    def figures(self) -> set[str]:
        """The numbers in the sentence, as returned by `find_figures`."""
        return find_figures(self.text)

    @cached_property
    def neighbours(self) -> frozenset[tuple[str, str]]:
        """The pairs of adjacent content words."""
        return find_neighbours(self.text)

    @cached_property
    def letters(self) -> str:
        """The concatenated words, used to find a quote regardless of spacing and punctuation."""
        return extract_letters(self.text)

    @cached_property
    def runs(self) -> set[str]:
        """All runs of `_RUN_CHARACTERS` characters in scripts without spaces."""
        return _list_runs(self.text)

    @cached_property
    def has_unlisted_script(self) -> bool:
        """Whether the sentence is written in a script without a list."""
        return is_in_unlisted_script(self.text)

    def fit_language(self, language: str) -> LanguageFit:
        """Return the evidence that the sentence is in a language."""
        if language not in self._fits:
            self._fits[language] = LanguageFit(self.text, language)
        return self._fits[language]


def guess_weights(weights: dict[str, float], claim: Sentence, sentence: Sentence) -> dict[str, float]:
    """Weight shared words by their length. Character pairs only count as part of a longer shared run.

    A word with digits keeps its weight, and so does a foreign word such as "HIV" in a Thai sentence.
    """
    runs = claim.runs & sentence.runs if any(map(is_unspaced, weights)) else set()
    pairs = {run[start : start + 2] for run in runs for start in range(len(run) - 1)}
    known_words = {word for word in weights if any(map(str.isdigit, word))}
    if sentence.has_unlisted_script:
        known_words.update(filter(has_listed_script, weights))

    guesses = {}
    for word, weight in weights.items():
        if word in pairs or not is_unspaced(word):
            guesses[word] = weight if word in known_words else min(weight, _LETTER_WEIGHT * len(word))
    return guesses


def _weigh_word(word: str, content_word: str | None, language: str) -> float:
    """Return the log odds that a text with this word is in the language. A stop word has no `content_word`."""
    # The first matching entry applies, so the table must be ordered from long to short. Single letters have no entry.
    odds = next((odds for letters, odds in _ODDS_BY_LETTERS.items() if len(word) >= letters), None)
    if odds is None:
        return 0
    if is_commonest(word, language):
        return odds.common
    if content_word is None:
        return 0
    if (rarity := get_listed_rarity(content_word, language)) is not None:
        return odds.common if rarity < _COMMON_RARITY else odds.rare
    return odds.unknown if get_listed_rarity(content_word, "en") is None else odds.english


def _list_runs(text: str) -> set[str]:
    """Return every `_RUN_CHARACTERS`-long substring in unspaced scripts, and any shorter runs in full."""
    return {
        run[start : start + _RUN_CHARACTERS]
        for run, _ in find_runs(normalize_text(text))
        if run
        for start in range(max(1, len(run) - _RUN_CHARACTERS + 1))
    }


def _name_script(character: str) -> str:
    """Return the first word of a character's Unicode name, such as "THAI" or "LATIN"."""
    return unicodedata.name(character, "").partition(" ")[0]


@cache
def _collect_listed_scripts() -> frozenset[str]:
    return frozenset(_name_script(word[0]) for word in list_commonest_words())
