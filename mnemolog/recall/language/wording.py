"""Detect a query's language and subject, and whether it is small talk."""

from __future__ import annotations

import re
from functools import cache, cached_property

from mnemolog.projections.words.splitting import HAN, find_words, has_question, normalize_text
from mnemolog.recall.language.lists import (
    CHINESE,
    ENGLISH,
    JAPANESE,
    KOREAN,
    LANGUAGES,
    OTHER_ACKNOWLEDGEMENTS,
    OTHER_GREETINGS,
    Language,
)

_KANA, _HANGUL = "\u3041-\u30fa\u30fc", "\u1100-\u11ff\uac00-\ud7af"
_SYLLABLE = re.compile(f"[{HAN}{_KANA}{_HANGUL}]")
_SCRIPTS = {JAPANESE: re.compile(f"[{_KANA}]"), KOREAN: re.compile(f"[{_HANGUL}]"), CHINESE: re.compile(f"[{HAN}]")}
"""Japanese and Korean come first, because they also use Chinese characters."""
_SYLLABLE_GAP = re.compile(f"(?<=[{HAN}{_KANA}{_HANGUL}]) (?=[{HAN}{_KANA}{_HANGUL}])")
"""Matches the space left between two CJK characters when the output of `split_words` is joined."""
_STRETCHED = re.compile(r"([a-z])\1+")
"""A repeated letter, as in "heyyy", but also in "good"."""
_LAUGHTER = re.compile(r"(ha|he|ja){2,}h?")
_SMALL_TALK_CHARACTERS = 120
_STEERING_WORDS = 4
_UNSPACED_CHARACTER = re.compile(f"[{HAN}\u0e00-\u0eff\u3040-\u30ff]")
"""Chinese, Thai, Lao and Japanese characters. These scripts do not separate words with spaces."""
_UNSPACED_WORD_CHARACTERS = 3

Words = tuple[str, ...]


class Phrases:
    """A list of words and phrases, written as in `Language`: "thanks thank_you"."""

    def __init__(self, *lists: str) -> None:
        self._phrases = {split_words(phrase) for words in lists for phrase in words.split()}
        self._longest = max(map(len, self._phrases))
        self._first_words = {phrase[0] for phrase in self._phrases}

    def collect_words(self) -> set[str]:
        """Return the words of all phrases."""
        return {word for phrase in self._phrases for word in phrase}

    def match(self, words: Words, start: int = 0) -> int:
        """Return the length in words of the longest phrase that begins at `start`, or 0."""
        if start >= len(words) or words[start] not in self._first_words:
            return 0
        sizes = range(min(self._longest, len(words) - start), 0, -1)
        return next((size for size in sizes if words[start : start + size] in self._phrases), 0)

    def occur_in(self, words: Words) -> bool:
        """Return whether any phrase occurs in `words`."""
        return any(self.match(words, start) for start, word in enumerate(words) if word in self._first_words)

    def split(self, words: Words) -> list[Words]:
        """Split `words` at these phrases, and return the remaining runs."""
        runs: list[Words] = []
        run_start = position = 0
        while position < len(words):
            if size := self.match(words, position):
                runs.append(words[run_start:position])
                run_start = position + size
            position += size or 1
        return [run for run in (*runs, words[run_start:]) if run]


class Vocabulary:
    """A language's word lists, prepared for matching. English small talk is recognised in every language."""

    def __init__(self, language: Language) -> None:
        self._language = language
        languages = (language, ENGLISH)
        greetings = [*(source.greetings for source in languages), OTHER_GREETINGS]
        thanks = [source.thanks for source in languages]
        small_talk = [*greetings, *thanks, *(source.acknowledgements for source in languages), OTHER_ACKNOWLEDGEMENTS]

        self.addresses = Phrases(*greetings, *thanks)
        """Phrases that can be followed by a name, as in "Hello Ann" or "Thanks Bob"."""
        self.small_talk = Phrases(*small_talk)
        self.chatter = Phrases(*small_talk, language.fillers)
        """Words that may appear in small talk. At least one must also be in `small_talk`."""
        self.talking = Phrases(language.talking)
        self.past = Phrases(language.past, language.talking, language.since)
        self.since = Phrases(language.since)
        self.between = Phrases(language.between)

        plain = (language.fillers, language.function_words, language.talking, language.past)
        self._plain_lists = (*plain, language.thanks, "hi hello hey ok okay please")
        self.plain = Phrases(*self._plain_lists)
        """Phrases that do not indicate a topic."""

    @cached_property
    def recalling(self) -> Phrases:
        """Phrases to ignore in general questions about the user or past conversations."""
        return Phrases(*self._plain_lists, self._language.greetings, self._language.recalling)

    @cached_property
    def about_person(self) -> re.Pattern[str]:
        """Matches general questions about the user."""
        return re.compile(normalize_text(self._language.about_person).replace("<verb>", r"(?P<verb>\w+(?: \w+)?)"))

    @cached_property
    def about_talk(self) -> re.Pattern[str]:
        """Matches questions about past conversations."""
        return re.compile(normalize_text(self._language.about_talk))

    @cached_property
    def asking_again(self) -> Phrases:
        """Phrases to ignore in a request for an earlier answer."""
        return Phrases(*self._plain_lists, self._language.asking_again)

    @cached_property
    def about_answer(self) -> re.Pattern[str]:
        """Matches requests for an earlier answer."""
        return re.compile(self._language.about_answer)

    @cached_property
    def about_plans(self) -> re.Pattern[str]:
        """Matches questions about plans."""
        return re.compile(normalize_text(self._language.about_plans))


@cache
def load_vocabulary(language: Language) -> Vocabulary:
    """Return the vocabulary of a language."""
    return Vocabulary(language)


def split_words(text: str) -> Words:
    """Split a text into words, ignoring case and accents. Each Chinese, Japanese or Korean character is a word."""
    folded = normalize_text(text)
    return tuple(find_words(folded if folded.isascii() else _SYLLABLE.sub(r" \g<0> ", folded)))


def join_words(words: Words, language: Language) -> str:
    """Join words into the form that the language's question patterns expect."""
    return (" " if language.spaced else "").join(words)


@cache
def _collect_common_words(language: Language) -> frozenset[str]:
    return frozenset(split_words(f"{language.fillers} {language.function_words} {language.talking} {language.past}"))


def detect_languages(words: Words) -> list[Language]:
    """Guess the possible languages from the script and from common words."""
    text = "".join(words)
    by_script = [language for language, script in _SCRIPTS.items() if script.search(text)][:1]
    counts = {
        language: len(_collect_common_words(language).intersection(words)) for language in LANGUAGES if language.spaced
    }
    most = max(counts.values())
    if by_script and not most:
        return by_script
    return [*by_script, *(language for language, count in counts.items() if count == most)]


def find_subject(words: Words, language: Language) -> list[str]:
    """Return a query's topic words. In languages without spaces, adjacent characters are joined."""
    runs = load_vocabulary(language).plain.split(words)
    if language.spaced:
        return [word for run in runs for word in run]
    return [word for run in runs for word in _SYLLABLE_GAP.sub("", " ".join(run)).split()]


def is_request(text: str) -> bool:
    """Return whether a text is a question or request, based on a question mark or the language's request words."""
    if has_question(text):
        return True
    words = split_words(text)
    languages = [language for language in detect_languages(words) if language.requests]
    return any(re.search(language.requests, join_words(words, language)) for language in languages)


def is_steering(text: str) -> bool:
    """Return whether a text is short and not a question. Such a text is usually an instruction, like "push it"."""
    word_count = len(text.split()) + len(_UNSPACED_CHARACTER.findall(text)) // _UNSPACED_WORD_CHARACTERS
    return word_count <= _STEERING_WORDS and not has_question(text)


def is_small_talk(text: str) -> bool:
    """Return whether a text is only a greeting, thanks or agreement. Short texts without words also count."""
    if len(text) > _SMALL_TALK_CHARACTERS:
        return False
    if not (words := split_words(text)):
        return True

    # Exit early on an unknown word. Only the last word may be unknown, because it could be a name.
    if not _collect_chatter_words().issuperset(map(_shorten_stretched, words[:-1])):
        return False

    plain = tuple(_shorten_stretched(word) for word in words)
    ends_with_name = text.rsplit(maxsplit=1)[-1][0].isupper() and not has_question(text)
    for vocabulary in map(load_vocabulary, LANGUAGES):
        if not vocabulary.small_talk.occur_in(plain):
            continue
        rest = vocabulary.chatter.split(plain)
        addresses_somebody = ends_with_name and vocabulary.addresses.match(plain) == len(plain) - 1 > 0
        if not rest or addresses_somebody:
            return True
    return False


@cache
def _collect_chatter_words() -> frozenset[str]:
    return frozenset().union(*(load_vocabulary(language).chatter.collect_words() for language in LANGUAGES))


def is_pleasantry(text: str) -> bool:
    """Return whether a text is a greeting or thanks that does not include a name."""
    if not is_small_talk(text.lower()):  # Names are recognised by their capital letter, so this rejects them.
        return False
    words = split_words(text)
    return any(load_vocabulary(language).addresses.occur_in(words) for language in LANGUAGES)


def _shorten_stretched(word: str) -> str:
    if _LAUGHTER.fullmatch(word):
        return "haha"
    if not _STRETCHED.search(word):
        return word

    # Try the original word, then shorten repeated letters to two ("coool") and to one ("heyyy"). Double letters inside
    # a word are normal spelling.
    small_talk = load_vocabulary(ENGLISH).small_talk
    forms = (word, _STRETCHED.sub(r"\1\1", word), _STRETCHED.sub(r"\1", word))
    is_stretched = word != forms[1] or word[-2:] == word[-1] * 2
    return next((form for form in forms if small_talk.match((form,))), word) if is_stretched else word
