"""Measure how rare a word is, in its language and for one user. A rarity of 4 means once in 10,000 words.

Frequencies come from the wordfreq package. We read its lists directly, because its tokenizers need native libraries for
Chinese, Japanese and Korean. Each language's list is loaded on first use.
"""

from __future__ import annotations

import gzip
import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import islice
from pathlib import Path

from mnemolog.projections.words.content_words import find_content_words, split_plain
from mnemolog.projections.words.splitting import is_unspaced

_UNLISTED_RARITY = 5.75
"""The rarity of a word that is not in its language's list."""
_MAX_LISTED_RARITY = 5.0
"""Rarer words are treated as unlisted. This helps to detect one-word echoes, such as "poker", in long answers."""
_MAX_READ_RARITY = 5.5
"""How far to read each word list. Rare forms are included because the frequencies of a word's forms are summed."""
_MAX_RARITY = 10.0
_LETTER_RARITY = 3.0
_YEAR_RARITY = 3.5
_YEAR = re.compile(r"(?:19|20)\d\d")
_UNLISTED_ALPHABET = re.compile("[\u0e00-\u17ff]")
"""Thai, Lao, Burmese and Khmer have no spaces or word list, so their character pairs are rated like single letters."""
_FREE_MENTIONS = 2
"""The number of mentions to ignore, because a claim that was stated and confirmed once is not yet common."""
_ASSUMED_WORDS = 3_000
"""A prior that is added to a history's word count, so that a short history has little effect."""
_MARKER_WORDS = 200
"""How many of a language's most common words are used to detect it."""
_SAMPLED_CHARACTERS = 2_000


class WordCounts:
    """Counts the words in a user's messages, to find those that the user often writes, such as their town."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._total = _ASSUMED_WORDS
        self._later_words: dict[str, set[str]] = defaultdict(set)

    def add_earlier(self, text: str) -> None:
        """Count the words of a message from before the claim."""
        self._count_words(find_content_words(text))

    def add_later(self, text: str, conversation: str) -> None:
        """Count the words of a later message, which may be asking about the claim.

        Each word counts once per conversation, and numbers are ignored.
        """
        words = {word for word in find_content_words(text) if word.isalpha()} - self._later_words[conversation]
        self._later_words[conversation] |= words
        self._count_words(words)

    def measure_rarity(self, word: str, language: str) -> float:
        """Return a content word's rarity in a language or in these messages, whichever is lower."""
        rarity = measure_general_rarity(word, language)
        mentions = self._counts[word] - _FREE_MENTIONS
        return min(rarity, math.log10(self._total / mentions)) if mentions > 0 else rarity

    def _count_words(self, words: set[str]) -> None:
        self._counts.update(words)
        self._total += len(words)


def detect_language(texts: Iterable[str]) -> str:
    """Detect the texts' language from their most common words, defaulting to English."""
    return elect_language(find_markers(texts))


def find_markers(texts: Iterable[str]) -> set[str]:
    """Return the common words at the start of the texts, which can be used to detect their language."""
    markers = _load_markers()
    return {word for text in texts for word in split_plain(text[:_SAMPLED_CHARACTERS]) if word in markers}


def elect_language(markers: set[str]) -> str:
    """Return the language that best matches the words from `find_markers`, defaulting to English."""
    votes = defaultdict(float, en=0.0)
    for word in sorted(markers):
        for language, rarity in _load_markers()[word].items():
            votes[language] += _UNLISTED_RARITY - rarity
    return max(votes, key=votes.__getitem__)


def measure_general_rarity(word: str, language: str) -> float:
    """Return a content word's general rarity in a language.

    Numbers are not loaded from the lists, so words with digits are rated by length: "47" gets 4.5, and "40" gets 3.5.
    """
    if word.isdigit():  # Years and round numbers are common.
        round_digits = len(word) - len(word.rstrip("0") or "0")
        return _YEAR_RARITY if _YEAR.fullmatch(word) else min(_MAX_RARITY, 2 + 1.25 * len(word) - round_digits)
    if any(map(str.isdigit, word)):
        return min(_MAX_RARITY, 2.5 + len(word))

    if not is_unspaced(word):  # Also check the English list, since English words appear in every language.
        rarity = min(_load_rarities(code).get(word, _UNLISTED_RARITY) for code in (language, "en"))
        return min(rarity, _LETTER_RARITY) if len(word) == 1 else rarity
    if _UNLISTED_ALPHABET.match(word):
        return _LETTER_RARITY

    if language not in {"ja", "ko"}:  # Assume Chinese unless the text is Japanese or Korean.
        language = "zh"
        word = word.translate(_load_simplified_characters())
    rarities = _load_rarities(language)
    # Cap the rarity at that of the characters being adjacent by chance, as at a word boundary.
    by_chance = sum(rarities.get(character, _UNLISTED_RARITY) for character in word) - len(word) + 1
    return min(rarities.get(word, _UNLISTED_RARITY), by_chance)


def get_listed_rarity(word: str, language: str) -> float | None:
    """Return a content word's rarity in a language's list, or None if it is not listed."""
    return _load_rarities(language).get(word)


def is_commonest(word: str, language: str) -> bool:
    """Return whether a folded word is among the most common in a language."""
    return language in _load_markers().get(word, ())


def list_commonest_words() -> list[str]:
    """Return the most common words of every language that has a frequency list."""
    return list(_load_markers())


@cache
def _load_rarities(language: str) -> dict[str, float]:
    frequencies: dict[str, float] = defaultdict(float)
    for entry, rarity in _read_list(language):
        characters = entry if is_unspaced(entry) else ""
        for word in find_content_words(entry).union(characters):
            frequencies[word] += 10**-rarity
    rarities = ((word, -math.log10(frequency)) for word, frequency in frequencies.items())
    return {word: rarity if rarity <= _MAX_LISTED_RARITY else _UNLISTED_RARITY for word, rarity in rarities}


@cache
def _load_markers() -> dict[str, dict[str, float]]:
    markers: dict[str, dict[str, float]] = defaultdict(dict)
    for language in sorted(_find_lists()):
        for entry, rarity in islice(_read_list(language), _MARKER_WORDS):
            for word in split_plain(entry):
                markers[word].setdefault(language, rarity)
    return dict(markers)


@cache
def _load_simplified_characters() -> dict[int, str]:
    """Return the mapping from traditional characters to the simplified ones that the Chinese list uses."""
    import msgpack

    with gzip.open(Path(_find_lists()["zh"]).with_name("_chinese_mapping.msgpack.gz")) as file:
        return dict(msgpack.load(file, strict_map_key=False))


@cache
def _find_lists() -> dict[str, str]:
    import wordfreq

    return dict(wordfreq.available_languages("small"))


def _read_list(language: str) -> Iterator[tuple[str, float]]:
    """Lazily yield a language's words with their rarities, most common first.

    This is the format of `wordfreq.read_cBpack`: a header, followed by a list of words for each 0.01 of rarity.
    """
    import msgpack

    with gzip.open(_find_lists()[language]) as file:
        unpacker = msgpack.Unpacker(file, read_size=16_384)
        unpacker.read_array_header()
        for hundredths, entries in enumerate(islice(unpacker, 1, round(100 * _MAX_READ_RARITY))):
            yield from ((entry, hundredths / 100) for entry in entries if not any(map(str.isdigit, entry)))
