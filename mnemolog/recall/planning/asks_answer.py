"""Recognise a turn that asks for an earlier answer, such as "Give me that query again"."""

from __future__ import annotations

import re

from mnemolog.projections.words.splitting import has_question
from mnemolog.recall.language.wording import detect_languages, join_words, load_vocabulary, split_words

_QUESTION_CHARACTERS = 500
_SENTENCE_END = re.compile(r"(?<=[.!?]) +")


def find_answer_subject(text: str) -> str | None:
    """If a turn asks for an earlier answer, return its subject ("" if unspecified). Otherwise return None."""
    if len(text) > _QUESTION_CHARACTERS or "\n" in text.strip():  # Probably contains pasted text.
        return None

    words = split_words(text)
    for language in detect_languages(words):
        if not language.about_answer:
            continue
        vocabulary = load_vocabulary(language)
        sentences = [
            join_words(split_words(sentence), language) + " ?" * has_question(sentence)
            for sentence in _SENTENCE_END.split(text)
        ]
        if vocabulary.about_answer.search("\n".join(sentences)):
            return " ".join(word for run in vocabulary.asking_again.split(words) for word in run)
    return None
