"""Find the messages that share a word with the subject of a query."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from mnemolog.projections.recall.message_table import Mask, MessageTable
from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.words.terms import TEXT_BITS, Codes, list_han_characters, terms

_STEM_LETTERS, _ENDING_LETTERS = 4, 2


def find_rare_words(table: MessageTable, subject: Sequence[str]) -> Mask:
    """Return which messages have a whole word of the subject that few different texts have."""
    return _mark_rare(table, terms([word for word in subject if not _is_common(word)], asked=True, whole=True))


def find_shared_words(table: MessageTable, subject: Sequence[str]) -> Mask:
    """Return which messages have a word of the subject, perhaps with another ending, or a rare Chinese character."""
    sharing = _mark_rare(table, terms(list_han_characters("".join(subject)), asked=True))
    for places in table.texts.list_texts(terms(subject, asked=True, whole=True)):
        sharing[places] = True
    words = [word for word in dict.fromkeys(subject) if word.isalpha()]
    # The terms that a word has in common with its stem and an unlikely ending are those of the stem.
    stems = [word[: max(_STEM_LETTERS, len(word) - _ENDING_LETTERS)] + "\u00fe" for word in words]
    codes = np.intersect1d(terms(words, asked=True), terms(stems, asked=True))
    word_numbers = codes - (codes >> TEXT_BITS << TEXT_BITS)
    places_by_term = table.texts.list_texts(codes)
    for number in set(word_numbers.tolist()):
        lists = [places_by_term[position] for position in np.flatnonzero(word_numbers == number)]
        sharing |= np.bincount(np.concatenate(lists), minlength=len(table)) == len(lists)
    return sharing


def _is_common(word: str) -> bool:
    """Single letters and small numbers match by chance, however few texts have them."""
    return word.isascii() and len(word) <= (2 if word.isdigit() else 1)


def _mark_rare(table: MessageTable, codes: Codes) -> Mask:
    max_texts = max(WEIGHTS.rare_texts, WEIGHTS.rare_share * len(table))
    marked = np.zeros(len(table), bool)
    for places in table.texts.list_texts(codes):
        if np.count_nonzero(~table.is_repeat[places]) <= max_texts:
            marked[places] = True
    return marked
