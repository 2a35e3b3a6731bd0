"""Extract content words, which are used to detect whether one text repeats another."""

from __future__ import annotations

import re
from collections.abc import Set as AbstractSet
from itertools import groupby, pairwise

from mnemolog.projections.words.splitting import UNSPACED, find_runs, normalize_text
from mnemolog.projections.words.stop_words import is_stop_word

_DIGIT_GROUPS = re.compile(r"(?<![0-9])[0-9]++(?:[ .,'-][0-9]++)+")
"""Matches "66 66" or "1,250.50". The lookbehind prevents quadratic time on long numbers."""
_FIGURE = re.compile(r"[0-9]++(?:[.,:'][0-9]++)*+")
"""Matches "25", "2.5" or "10:30"."""
_THOUSANDS_SEPARATOR = re.compile(r"[.,'](?=[0-9]{3}(?![0-9]))")
"""Matches the comma in "1,250", but not in "2,5"."""
_SPACED_DIGITS = re.compile(r"(?<![0-9])[0-9]++(?:[ -][0-9]++)+")
"""Matches "555-0100" or "12 000"."""
_ENDING = re.compile(r"(?<=[a-z]{3})(?:ing|ed|es|e|s)$")
"""An English ending after at least three letters, so that "move", "moved" and "moving" all become "mov"."""
_FULL_STOPS = "\u0589\u06d4\u0964\u0965\u0f0d\u104b\u1362\u17d4\u3002\uff01"
"""Full stops in Armenian, Urdu, Indic scripts, Tibetan, Burmese, Ethiopic, Khmer, Chinese and Japanese."""
_SENTENCE_END = re.compile(f"(?<=[.!?\u061f])\\s+|(?<=\uff1f)|[\n{_FULL_STOPS}]")
"""Matches a space after ".", "!" or "?", a line break, or another script's full stop. Question marks are kept."""
_SPACE = re.compile(r"\s")
_SPELLING = re.compile(f'([{UNSPACED}]+)|(\\w[^\\s,;:!?()"*`{UNSPACED}\u3000-\u303f\uff00-\uff0f]*)')
"""Captures either a run of an unspaced script, or a word as written, such as "ann@example.com"."""
_FILLERS = (
    "user assistant memory noted yes no not now ok okay please thanks thank hi hello sure don doesn didn isn",
    "der die das den dem des ein eine einen einem einer und oder aber ich du er sie es wir ihr",  # codespell:ignore
    "mein meine dein deine ihre ist sind war hat haben habe wird nicht mit von zu zum zur auf im",  # codespell:ignore
    "fur bei nach aus auch dass ja nein nutzer benutzer",
    "el la los las un una unos y o pero yo tu su mi sus son esta del al en con por para que se lo si usuario",
    "le les une et ou mais je il elle nous vous mon ma mes ton ta votre vos est sont de au aux dans sur avec pour",
    "pas ne ce qui l j c n qu oui non utilisateur",
    "我的 你的 您的 我们 用户 的是 这个 一个 好的",
)
"""Words that are too common to indicate repetition, in English, German, Spanish, French and Chinese, unaccented."""
_FILLER_WORDS = frozenset(" ".join(_FILLERS).split())


def find_content_words(text: str) -> set[str]:
    """Return a text's words without case, accents or English suffixes, excluding very common words.

    Unspaced scripts are split into character pairs. A grouped number such as `66 66` is also included whole.
    """
    plain = normalize_text(text)
    words = {re.sub(r"\D", "", number) for number in _DIGIT_GROUPS.findall(plain)}
    for unspaced, word in set(find_runs(plain)):
        if unspaced:
            words |= {unspaced[start : start + 2] for start in range(max(1, len(unspaced) - 1))} - _FILLER_WORDS
        elif word not in _FILLER_WORDS and not is_stop_word(word):
            words.add(_ENDING.sub("", word))
    return words


def find_figures(text: str) -> set[str]:
    """Extract and normalise the numbers in a text, including those inside words. Decimal points are significant."""
    plain = normalize_text(text)
    figures = {re.sub(r"\D", "", number) for number in _SPACED_DIGITS.findall(plain)}
    for spelling in _FIGURE.findall(plain):
        whole, *fractions = re.split(r"\D", _THOUSANDS_SEPARATOR.sub("", spelling))
        if len(fractions) > 1:  # a date or version
            figures.update([whole, *fractions])
        else:
            # "2.50" becomes "2.5", and "10.0" becomes "10".
            figures.add(f"{whole}.{''.join(fractions)}".rstrip("0").rstrip("."))
    return figures


def find_neighbours(sentence: str) -> frozenset[tuple[str, str]]:
    """Return pairs of adjacent content words. Unspaced scripts are skipped, since they are already paired."""
    # An unspaced run is kept as "", so that the words on either side are not paired.
    words = [
        _ENDING.sub("", word)
        for _, word in find_runs(normalize_text(sentence))
        if not word or not (word in _FILLER_WORDS or is_stop_word(word))
    ]
    return frozenset(filter(all, pairwise(words)))


def spell_words(words: AbstractSet[str], text: str) -> list[str]:
    """Map content words back to their original spelling and order in a text. Overlapping pairs are joined."""
    spellings: list[str] = []
    missing = set(words)
    for unspaced, word in dict.fromkeys(_SPELLING.findall(text)):
        if not missing:
            break
        if shared := missing & find_content_words(unspaced or word):
            spellings += (
                _join_pairs(unspaced, shared)
                if unspaced
                else [word.rstrip(f".'\u2019\u201d]\u060c\u061f{_FULL_STOPS}")]
            )
            missing -= shared
    return list(dict.fromkeys(spellings + sorted(missing)))


def _join_pairs(run: str, pairs: AbstractSet[str]) -> list[str]:
    """Return the substrings covered by these pairs. For example, AB, BC and EF in ABCDEF give ABC and EF."""
    groups = groupby(range(max(1, len(run) - 1)), lambda start: normalize_text(run[start : start + 2]) in pairs)
    spans = [list(starts) for is_shared, starts in groups if is_shared]
    return [run[starts[0] : starts[-1] + 2] for starts in spans]


def split_plain(text: str) -> list[str]:
    """Return all words without case or accents. Unspaced scripts are split into characters."""
    return [part for unspaced, word in find_runs(normalize_text(text)) for part in unspaced or [word]]


def split_sentences(text: str) -> list[str]:
    """Return the sentences and lines of a text."""
    return _SENTENCE_END.split(text)


def cut_text(text: str, size: int) -> list[str]:
    """Split a text into pieces of `size` to `2 * size` characters, preferably at sentence or word boundaries."""
    pieces = []
    start = 0
    while start < len(text):
        limits = start + size, start + 2 * size
        # Do not split at a space if the remainder fits in one piece.
        border = _SENTENCE_END.search(text, *limits) or (len(text) > limits[1] and _SPACE.search(text, *limits))
        end = border.end() if border else limits[1]
        pieces.append(text[start:end])
        start = end
    return pieces
