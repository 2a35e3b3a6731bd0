"""Read a query by its words: its language, its subject, and whether it is small talk or follows up on a request."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from functools import cache
from typing import NamedTuple

from mnemolog.projections.recall.languages import (
    CHINESE,
    ENGLISH,
    LANGUAGES,
    OTHER_ACKNOWLEDGEMENTS,
    OTHER_GREETINGS,
    Language,
)
from mnemolog.projections.recall.query import keep_ends
from mnemolog.projections.words.terms import HAN, normalize_text

_WORD = re.compile(rf"[{HAN}]|(?:(?![{HAN}])[^\W_]|[\u0900-\u0dff\u0e31-\u0e4e])+")  # with the vowel signs of Asia
_HAN_CHARACTER = re.compile(f"[{HAN}]")
_STRETCHED = re.compile(r"([a-z])\1+")
_LAUGHTER = re.compile(r"(ha|he|ja){2,}h?")
QUESTION_MARKS = "?\uff1f\u061f"
_SMALL_TALK_CHARACTERS = 120
_FOLLOW_UP_WORDS = 7
_REPLY_WORDS = 3
_REQUEST_CHARACTERS = 600
"""How much of an earlier request is searched with a follow-up."""

Words = tuple[str, ...]


class Intent(Enum):
    """What a turn does in a conversation."""

    GREETING = auto()
    ACKNOWLEDGEMENT = auto()
    FOLLOW_UP = auto()
    REQUEST = auto()


class Turn(NamedTuple):
    """What was said in one message."""

    text: str
    by_assistant: bool


class Phrases:
    """A list of words and phrases."""

    def __init__(self, *lists: str) -> None:
        self._phrases = {split_words(phrase) for words in lists for phrase in words.split()}
        self._longest = max(map(len, self._phrases))
        self._first_words = {phrase[0] for phrase in self._phrases}

    def match(self, words: Words, start: int = 0) -> int:
        """Return the number of words of the longest phrase that begins at `start`, or 0."""
        if start >= len(words) or words[start] not in self._first_words:
            return 0
        sizes = range(min(self._longest, len(words) - start), 0, -1)
        return next((size for size in sizes if words[start : start + size] in self._phrases), 0)

    def occur_in(self, words: Words) -> bool:
        """Tell whether any of the phrases is among the words."""
        return any(self.match(words, start) for start in range(len(words)))

    def split(self, words: Words) -> list[Words]:
        """Return the runs of words that are left between the phrases."""
        runs: list[Words] = []
        run_start = position = 0
        while position < len(words):
            if size := self.match(words, position):
                runs.append(words[run_start:position])
                run_start = position + size
            position += size or 1
        return [run for run in (*runs, words[run_start:]) if run]


class Vocabulary:
    """The lists of a language, ready to be matched. English small talk is understood in every language."""

    def __init__(self, language: Language) -> None:
        languages = (language, ENGLISH)
        greetings = [*(source.greetings for source in languages), OTHER_GREETINGS]
        thanks = [source.thanks for source in languages]
        small_talk = [*greetings, *thanks, *(source.acknowledgements for source in languages), OTHER_ACKNOWLEDGEMENTS]
        self.greetings = Phrases(*greetings)
        self.addresses = Phrases(*greetings, *thanks)
        self.small_talk = Phrases(*small_talk)
        self.chatter = Phrases(*small_talk, language.fillers)
        self.openers = Phrases(language.openers, language.acknowledgements, language.thanks)
        self.references = Phrases(language.references)
        self.talking = Phrases(language.talking)
        self.past = Phrases(language.past, language.talking, language.since)
        self.since = Phrases(language.since)
        self.between = Phrases(language.between)
        plain = (language.fillers, language.function_words, language.talking, language.past)
        self.plain = Phrases(*plain, language.thanks, "hi hello hey ok okay please")


@cache
def load_vocabulary(language: Language) -> Vocabulary:
    """Return the vocabulary of a language."""
    return Vocabulary(language)


def split_words(text: str) -> Words:
    """Return the words of a text without case and accents. Each Chinese character is one."""
    return tuple(_WORD.findall(normalize_text(text)))


@cache
def _collect_common_words(language: Language) -> frozenset[str]:
    return frozenset(split_words(f"{language.fillers} {language.function_words} {language.talking} {language.past}"))


def detect_languages(words: Words) -> list[Language]:
    """Return the languages that have the most of these words among their common ones; English first, if it is one."""
    if any(map(_HAN_CHARACTER.match, words)):
        return [CHINESE]
    counts = {
        language: len(_collect_common_words(language).intersection(words)) for language in LANGUAGES if language.spaced
    }
    return [language for language, count in counts.items() if count == max(counts.values())]


def find_subject(words: Words, language: Language) -> list[str]:
    """Return the words that say what a query is about. Chinese characters that follow each other are joined."""
    runs = load_vocabulary(language).plain.split(words)
    if language.spaced:
        return [word for run in runs for word in run]
    return [word for run in runs for word in re.sub(f"(?<=[{HAN}]) (?=[{HAN}])", "", " ".join(run)).split()]


def classify_turn(text: str, *, after_question: bool = False) -> Intent:
    """Return what a person's turn does. A few words `after_question` of the assistant are a follow-up."""
    if len(text) > _SMALL_TALK_CHARACTERS:
        return Intent.REQUEST
    words = split_words(text)
    if not words:
        return Intent.ACKNOWLEDGEMENT
    if (intent := _classify_small_talk(text, words)) is not None:
        return intent
    language = detect_languages(words)[0]
    vocabulary = load_vocabulary(language)
    length = len(words) if language.spaced else len(words) / 2
    points_back = vocabulary.openers.match(words) or vocabulary.references.occur_in(words)
    if (points_back and length <= _FOLLOW_UP_WORDS) or (after_question and length <= _REPLY_WORDS):
        return Intent.FOLLOW_UP
    return Intent.REQUEST


def _classify_small_talk(text: str, words: Words) -> Intent | None:
    plain = tuple(_shorten_stretched(word) for word in words)
    ends_with_name = text.rsplit(maxsplit=1)[-1][0].isupper() and not any(mark in text for mark in QUESTION_MARKS)
    for vocabulary in map(load_vocabulary, LANGUAGES):
        if not vocabulary.small_talk.occur_in(plain):
            continue
        rest = vocabulary.chatter.split(plain)
        addresses_somebody = ends_with_name and vocabulary.addresses.match(plain) == len(plain) - 1 > 0
        if not rest or addresses_somebody:
            return Intent.GREETING if vocabulary.greetings.occur_in(plain) else Intent.ACKNOWLEDGEMENT
    return None


def _shorten_stretched(word: str) -> str:
    """Return "hey" for "heyyy", and "haha" for any laughter."""
    if _LAUGHTER.fullmatch(word):
        return "haha"
    small_talk = load_vocabulary(ENGLISH).small_talk
    forms = (word, _STRETCHED.sub(r"\1\1", word), _STRETCHED.sub(r"\1", word))
    is_stretched = word != forms[1] or word[-2:] == word[-1] * 2
    return next((form for form in forms if small_talk.match((form,))), word) if is_stretched else word


def continue_request(query: str, turns: Sequence[Turn]) -> str | None:
    """Return what to search for a turn that comes after `turns`, or None if it is small talk that continues nothing.

    An acknowledgement or a follow-up is searched with the last real request, and with the follow-ups since.
    """
    if turns and turns[-1] == Turn(query, by_assistant=False):  # The caller has stored the turn already.
        turns = turns[:-1]
    parts: list[str] = []
    for text, intent in _classify_backwards([*turns, Turn(query, by_assistant=False)]):
        if intent is Intent.GREETING:
            break
        if intent is not Intent.ACKNOWLEDGEMENT:
            parts.append(text if text is query else keep_ends(text, _REQUEST_CHARACTERS))
        if intent is Intent.REQUEST:
            break
    return "\n".join(reversed(parts)) or None


def _classify_backwards(turns: Sequence[Turn]) -> Iterable[tuple[str, Intent]]:
    for position in reversed(range(len(turns))):
        if not turns[position].by_assistant:
            after_question = (
                position > 0
                and turns[position - 1].by_assistant
                and turns[position - 1].text.rstrip()[-1:] in set(QUESTION_MARKS)
            )
            yield turns[position].text, classify_turn(turns[position].text, after_question=after_question)


def may_continue(query: str) -> bool:
    """Tell whether the earlier turns can change what is searched for a query. If not, they need not be read."""
    return classify_turn(query, after_question=True) in {Intent.ACKNOWLEDGEMENT, Intent.FOLLOW_UP}
