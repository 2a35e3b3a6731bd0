"""Recognise questions about a day's plans, such as "Am I free on Friday?"."""

from __future__ import annotations

from datetime import date, timedelta

from mnemolog.recall.language.days import DayMentions, find_days
from mnemolog.recall.language.lists import Language
from mnemolog.recall.language.passages import split_sentences_keeping_dates
from mnemolog.recall.language.wording import (
    detect_languages,
    find_subject,
    join_words,
    load_vocabulary,
    split_words,
)

_SPARE_WORDS = 4
"""A question about plans has at most this many topic words. "Any dentist appointments at 9?" has two."""
_QUESTION_CHARACTERS = 200
_YEARS = range(100, 9_900)
"""Outside these years, date arithmetic could overflow."""


def find_asked_days(query: str, today: date) -> set[date]:
    """Return the days for which a query asks about plans. Questions like "What is the weather today?" don't count."""
    days: set[date] = set()
    sentences = split_sentences_keeping_dates(query) if today.year in _YEARS else []
    for sentence in (sentence for sentence in sentences if len(sentence) <= _QUESTION_CHARACTERS):
        languages = detect_languages(split_words(sentence))
        if (mentions := find_days(sentence, languages, today)).days:
            days.update(*(_choose_days(mentions, language, today) for language in languages))
    return days


def _choose_days(mentions: DayMentions, language: Language, today: date) -> set[date]:
    words = split_words(mentions.rest)
    if sum(not word[0].isdigit() for word in find_subject(words, language)) > _SPARE_WORDS:
        return set()
    vocabulary = load_vocabulary(language)
    rest = join_words(words, language)
    if vocabulary.about_talk.search(rest):  # "What did we discuss yesterday?" is not about plans.
        return {day for day in mentions.days if day >= today} | mentions.dates
    if words and not vocabulary.about_plans.search(rest):
        return set()
    if vocabulary.past.occur_in(words):  # "What did I plan for Friday?" may mean last Friday or the coming one.
        return mentions.days | {day - timedelta(7) for day in mentions.weekdays}
    return mentions.days
