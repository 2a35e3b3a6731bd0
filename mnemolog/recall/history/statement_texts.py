"""Extract the part of a message that describes its author."""

from __future__ import annotations

import re
from functools import cache

from mnemolog.projections.messages.table import Mask, MessageTable, Places
from mnemolog.projections.words.splitting import has_question
from mnemolog.projections.words.terms import Codes, terms
from mnemolog.recall.history.secrets import rate_secrecy
from mnemolog.recall.language.lists import LANGUAGES
from mnemolog.recall.language.passages import add_last_question, split_sentences_keeping_dates
from mnemolog.recall.language.wording import Phrases, is_small_talk, split_words
from mnemolog.recall.weights import WEIGHTS

UNCUT_CHARACTERS = 200
_PART_CHARACTERS, _READ_CHARACTERS = 400, 2_000
_CUT = "… "
_FIRST_PERSON = " ".join(language.first_person for language in LANGUAGES)
_ASKED_FACT = re.compile("|".join(language.about_own_fact for language in LANGUAGES if language.about_own_fact))
"""Matches questions such as "Where do I live?", which are in the first person but state nothing."""


def cut_statement(text: str) -> str:
    """Extract what a message says about its author, or return "" if it says nothing.

    Short texts are kept whole, while long ones are reduced to their first-person sentences.
    """
    if len(text) <= UNCUT_CHARACTERS:
        tells_nothing = is_small_talk(text) or _ASKED_FACT.fullmatch(" ".join(split_words(text)))
        return "" if tells_nothing else text

    sentences = split_sentences_keeping_dates(text[:_READ_CHARACTERS])
    if len(text) > _READ_CHARACTERS:
        sentences[-1:] = [_CUT]  # A truncated sentence could be misleading.
    own = [sentence for sentence in sentences if _load_first_person().occur_in(split_words(sentence))]

    # Prefer short sentences, and put questions last.
    kept = set()
    room = _PART_CHARACTERS
    for sentence in sorted(own, key=lambda sentence: (has_question(sentence), len(sentence))):
        if len(sentence) <= room:
            kept.add(sentence)
            room -= len(sentence)
    if not kept:
        return ""

    parts = [sentence if sentence in kept else _CUT for sentence in sentences]
    return re.sub(f"(?:{_CUT})+", _CUT, "".join(parts)).strip()


def cut_question(text: str) -> str:
    """Return the last question in an assistant message, or "" if it might contain a secret."""
    question = add_last_question("", text).strip()
    return "" if rate_secrecy(question, 0.0) >= WEIGHTS.stray_secret else question


def flag_first_person(table: MessageTable, places: Places) -> Mask:
    """Flag the messages that contain a first-person word such as "I" or "our"."""
    return table.texts.count_terms(_code_first_person(), start=int(places.min()))[places] > 0


@cache
def _load_first_person() -> Phrases:
    return Phrases(_FIRST_PERSON)


@cache
def _code_first_person() -> Codes:
    return terms(_FIRST_PERSON.split(), asked=True, whole=True)
