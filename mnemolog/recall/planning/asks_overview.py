"""Recognise general questions about the past, such as "What do you know about me?"."""

from __future__ import annotations

import re

from mnemolog.recall.language.wording import (
    detect_languages,
    is_request,
    is_small_talk,
    join_words,
    load_vocabulary,
    split_words,
)

_QUESTION_CHARACTERS = 200
_ADDRESS = re.compile(r"^[A-Z][a-z]+, ")
"""The assistant's name, as in "Ella, who am I?"."""
_VERB_WORDS = 2
"""The maximum number of unknown words in "What have you … about me?"."""


def asks_for_overview(text: str, *, about_talk: bool = True) -> bool:
    """Return whether a text asks about the user in general or, with `about_talk`, about past conversations."""
    if len(text) > _QUESTION_CHARACTERS:
        return False
    words = split_words(_ADDRESS.sub("", text))
    for language in detect_languages(words):
        vocabulary = load_vocabulary(language)
        unknown = [word for run in vocabulary.recalling.split(words) for word in run]
        if len(unknown) > _VERB_WORDS:
            continue
        joined = join_words(words, language)
        match = vocabulary.about_person.search(joined) or (about_talk and vocabulary.about_talk.search(joined))
        if match and set(unknown).issubset((match.groupdict().get("verb") or "").split()):
            return is_request(text) or not is_small_talk(text)
    return False
