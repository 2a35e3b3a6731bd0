"""Read a statement's text: which part is about its writer, whether it gives a secret, and whether it is a log entry."""

from __future__ import annotations

import math
import re
from functools import cache

from mnemolog.domain.masking import mask_secrets
from mnemolog.domain.masking.password_names import IS_WORDS, NAMES
from mnemolog.projections.recall.calibration.secret_wording import score_wording
from mnemolog.projections.recall.languages import LANGUAGES
from mnemolog.projections.recall.message_table import Mask, MessageTable, Places
from mnemolog.projections.recall.passages import add_last_question, split_sentences_keeping_dates
from mnemolog.projections.recall.query import keep_ends
from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.recall.wording import Phrases, has_question, is_small_talk, split_words
from mnemolog.projections.words.terms import Codes, terms

UNCUT_CHARACTERS = 200
SHORT_CHARACTERS = 100
"""A longer text has more to say than its secret."""
_PART_CHARACTERS, _READ_CHARACTERS = 400, 2_000
_QUESTION_CHARACTERS, _JUDGED_CHARACTERS = 100, 20_000
_CUT = "… "
_FIRST_PERSON = " ".join(language.first_person for language in LANGUAGES)
_ASKED_FACT = re.compile("|".join(language.about_own_fact for language in LANGUAGES if language.about_own_fact))
_PASSWORD = rf"pass(?:word|code|phrase|wd)|geheim(?:zahl|nummer|wort)|{NAMES}"
_VAGUE_NAME = r"\b(?:pin|pwd?|pass|login|key|token|words?|phrase|combination)|code|código|schlüssel"
_ASKED_SECRET = re.compile(rf"{_PASSWORD}|(?:{_VAGUE_NAME}|secret|security|\bid|number|nummer|digits)\b", re.IGNORECASE)
_NAMED_SECRET = re.compile(
    rf"{_PASSWORD}|(?:{_VAGUE_NAME})"
    rf"(?: (?:for|to|of|für|zum?|de)(?: \w{{1,20}}){{1,3}})?(?: (?:is|are|{IS_WORDS})\b| ?[:=])",
    re.IGNORECASE,
)
"""Any word for a password, or a vaguer word that is given a value."""
_DATE_OR_AMOUNT = re.compile(
    r"\b(?:(?:19|20)\d\d-(?:\d\d-|19|20)\d\d|\d\d?[./-]\d\d?[./-](?:19|20)\d\d|\d{1,3}[ .]?000)\b(?![ .-]?\d)"
)
_LONG_NUMBER = re.compile(r"\d(?:[ ./-]?\d){5}")
_NUMBER_WORD = "|".join(
    word for language in LANGUAGES if language.spaced for word in re.findall(r"\w{3,}", language.counts)
)
_SPELLED_CODE = re.compile(rf"\b(?:{_NUMBER_WORD})(?:[ -](?:{_NUMBER_WORD})){{2}}\b", re.IGNORECASE)
_CODE = re.compile(r"\d(?:[ -]?\d){2}(?<!00)\b|[^\W\d]{4}[_-]?\d")
"""What may be a short code, but may as well be a price or the name of a product."""


def cut_statement(text: str) -> str:
    """Return a short text whole, and of a long one its sentences in the first person; nothing if it tells nothing."""
    if len(text) <= UNCUT_CHARACTERS:
        tells_nothing = is_small_talk(text) or _ASKED_FACT.fullmatch(" ".join(split_words(text)))
        return "" if tells_nothing else text

    sentences = split_sentences_keeping_dates(text[:_READ_CHARACTERS])
    if len(text) > _READ_CHARACTERS:
        sentences[-1:] = [_CUT]  # Half a sentence may say the opposite.
    own = [sentence for sentence in sentences if _load_first_person().occur_in(split_words(sentence))]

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
    """Return the last question of an assistant's message; nothing if it may repeat a secret."""
    question = add_last_question("", text).strip()
    return "" if rate_secrecy(question, 0.0) >= WEIGHTS.stray_secret else question


def rate_secrecy(text: str, secrecy: float) -> float:
    """Add a text's wording to the value of the model's probe. Return infinity if a name or a form gives it away."""
    text = keep_ends(text, _JUDGED_CHARACTERS)
    has_number = _LONG_NUMBER.search(_DATE_OR_AMOUNT.sub("", text)) or _SPELLED_CODE.search(text)
    if has_number or _NAMED_SECRET.search(text) or mask_secrets(text) != text:
        return math.inf

    wording = score_wording(keep_ends(text, _READ_CHARACTERS))
    if len(text) > SHORT_CHARACTERS and wording >= WEIGHTS.suspect_wording:
        secrecy += WEIGHTS.buried_secret
    return secrecy + WEIGHTS.secret_wording * wording + WEIGHTS.secret_code * bool(_CODE.search(text))


def asks_for_secret(message: str, *, gets_fact: bool) -> bool:
    """Tell whether a reply to an assistant's message may be a secret, whatever it looks like.

    A word such as "number" is not enough if the message `gets_fact`: a reply that clearly tells a kind of fact.
    """
    question = message[-_QUESTION_CHARACTERS:]
    if not gets_fact and _ASKED_SECRET.search(question):
        return True
    return score_wording(question) >= WEIGHTS.suspect_wording


def mark_first_person(table: MessageTable, places: Places) -> Mask:
    """Return which of some messages have a word such as "I" or "our"."""
    return table.texts.count_terms(_code_first_person(), start=int(places.min()))[places] > 0


@cache
def _load_first_person() -> Phrases:
    return Phrases(_FIRST_PERSON)


@cache
def _code_first_person() -> Codes:
    return terms(_FIRST_PERSON.split(), asked=True, whole=True)
