"""Find texts that mention a date, such as "My appointment is on March 13th", regardless of when they were written."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date

import numpy as np

from mnemolog.domain.ports.search import DayName
from mnemolog.projections.messages.table import Mask, MessageTable, Places
from mnemolog.projections.words.scoring import TermIndex
from mnemolog.projections.words.splitting import normalize_text
from mnemolog.projections.words.terms import terms
from mnemolog.recall.language.lists import ENGLISH, Language
from mnemolog.recall.language.wording import split_words

_ORDINAL_ENDINGS = ("", "st", "nd", "rd", "th", "er")
_MOST_BYTES = 500
"""A longer text may contain a number and a word like "may" by chance."""


def name_day(day: date, languages: Iterable[Language]) -> DayName:
    """Return the words for a date in English, and in any of `languages` that use spaces."""
    months = [language.months.split()[day.month - 1] for language in (*languages, ENGLISH) if language.spaced]
    return DayName(
        numbers=frozenset(f"{day.day}{ending}" for ending in _ORDINAL_ENDINGS),
        months=frozenset(normalize_text("/".join(months)).split("/")),
    )


def names_any_day(text: str, days: Sequence[DayName]) -> bool:
    """Return whether a text contains the day number and month of any of these dates."""
    if not days or len(text.encode()) > _MOST_BYTES:
        return False
    words = set(split_words(text))
    return any(words & day.numbers and words & day.months for day in days)


def flag_naming(table: MessageTable, days: Sequence[DayName]) -> Mask:
    """Return a mask of the messages for which `names_any_day` is true."""
    naming = np.zeros(len(table), bool)
    naming[find_day_words(table.texts, days)] = True
    return naming & (table.length <= _MOST_BYTES)


def find_day_words(texts: TermIndex, days: Sequence[DayName]) -> Places:
    """Return the positions of texts of any length that contain the day number and month of one of these dates."""
    places = [np.zeros(0, np.intp)]
    for day in days:
        with_number, with_month = (texts.count_terms(terms(list(words), asked=True, whole=True)) > 0 for words in day)
        places.append(np.flatnonzero(with_number & with_month))
    return np.concatenate(places)
