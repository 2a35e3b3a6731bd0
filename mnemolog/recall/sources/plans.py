"""Find the plans for the day that a question asks about.

"Tomorrow I pick up Mia" shares no keywords with the next morning's "What do I need to do today?". Recent messages that
mention a day are therefore read and resolved against their own dates. This cannot be precomputed, because the dates
depend on the question's time zone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from datetime import UTC, date, datetime, timedelta, tzinfo
from functools import cache

import numpy as np

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import MessageQuestion, RankedMessage
from mnemolog.domain.values.times import DAY, from_datetime
from mnemolog.projections.messages.table import Mask, MessageTable
from mnemolog.projections.words.splitting import has_question
from mnemolog.projections.words.terms import Codes, terms
from mnemolog.recall.history.snapshot import History
from mnemolog.recall.language.day_names import name_day
from mnemolog.recall.language.days import find_days
from mnemolog.recall.language.lists import LANGUAGES
from mnemolog.recall.language.passages import find_passage, split_sentences_keeping_dates
from mnemolog.recall.language.wording import (
    detect_languages,
    is_small_talk,
    load_vocabulary,
    split_words,
)
from mnemolog.recall.planning.plan import Kind, Plan
from mnemolog.recall.weights import WEIGHTS

_NOTICE_DAYS = 14
"""The maximum number of days in advance that a plan can be mentioned."""
_READ_MESSAGES, _READ_CHARACTERS = 100, 2_000
_MOST_PLANS = 10
_PASSAGE_BYTES = 400
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def list_plan_candidates(
    table: MessageTable, among: Mask, days: Collection[date], question: MessageQuestion
) -> list[int]:
    """Return the positions of recent messages that might mention one of the days."""
    zone = _get_zone(question)
    is_recent = np.zeros(len(table), bool)
    for day in days:
        start = from_datetime(datetime(day.year, day.month, day.day, tzinfo=zone))
        is_recent |= (start - _NOTICE_DAYS * DAY <= table.time) & (table.time < start + DAY)

    # The table does not store texts, so use its term index to find words or numbers for these days.
    places = np.flatnonzero(among & is_recent)
    if len(places):
        numbers = [word for day in days for word in (*name_day(day, ()).numbers, f"{day.day:02}")]
        codes = [terms(numbers, asked=True, whole=True), *(_list_day_terms(day.weekday()) for day in days)]
        places = places[table.texts.count_terms(np.concatenate(codes))[places] > 0]

    # The user's messages come first, because an assistant says "today" in many replies.
    order = np.lexsort((-places, -table.time[places], table.by_assistant[places]))
    return list(places[order[:_READ_MESSAGES]].tolist())


@cache
def _list_day_terms(weekday: int) -> Codes:
    lists = [f"{language.coming_words} {language.weekdays.split()[weekday]}" for language in LANGUAGES]
    return terms([" ".join(lists).replace("/", " ")], asked=True, whole=True)


def find_plan(text: str, said: date, days: Collection[date], *, by_assistant: bool = False) -> str | None:
    """Return the first sentence that mentions one of `days`, relative to the date the message was `said`."""
    text = text[:_READ_CHARACTERS]
    languages = detect_languages(split_words(text))
    for sentence in split_sentences_keeping_dates(text):
        mentions = find_days(sentence, languages, said)
        named = mentions.days.intersection(days)
        # "How can I help you today?" is not a plan, but "Can you remind me to call Mia tomorrow?" is.
        if by_assistant or has_question(sentence):
            named.discard(said)
        if named and not (by_assistant and has_question(sentence)) and not _is_farewell(sentence, mentions.rest):
            return sentence
    return None


def _is_farewell(sentence: str, rest: str) -> bool:
    words = split_words(rest)
    is_greeting = any(load_vocabulary(language).addresses.occur_in(words) for language in detect_languages(words))
    return is_small_talk(sentence) or (is_greeting and is_small_talk(rest))


async def add_plans(history: History, among: Mask, plan: Plan, hits: list[RankedMessage]) -> list[RankedMessage]:
    """Add the user's plans for the requested days ahead of the other hits."""
    places = list_plan_candidates(history.table, among, plan.topic.plan_days, plan.question)
    if not places:
        return hits
    rows = await history.reader.read(places)
    return await asyncio.to_thread(_rank_plans, hits, [row for place in places if (row := rows[place])], plan)


def _rank_plans(hits: Sequence[RankedMessage], candidates: Sequence[MessageRow], plan: Plan) -> list[RankedMessage]:
    question, days = plan.question, plan.topic.plan_days
    zone = _get_zone(question)
    score = max((hit.score for hit in hits), default=0.0) + WEIGHTS.plan

    plans: dict[str, RankedMessage] = {}
    for row in candidates:
        said = (_EPOCH + timedelta(microseconds=row.get("said", row["created"]))).astimezone(zone).date()
        if sentence := find_plan(row["content"], said, days, by_assistant=row["role"] == "ASSISTANT"):
            # Cut long texts here. The packer would choose a passage by the query's words, and could miss the plan.
            is_long = plan.kind is not Kind.SEARCH and len(row["content"].encode()) > _PASSAGE_BYTES
            text = find_passage(row["content"], sentence, _PASSAGE_BYTES) if is_long else row["content"]
            plans[row["id"]] = RankedMessage({**row, "content": text}, score)
            if len(plans) == _MOST_PLANS:
                break

    others = [hit for hit in hits if hit.message["id"] not in plans]
    if plan.kind is not Kind.SEARCH:
        return [*plans.values(), *others]

    # In search results, an exact match for the query still ranks above the plans.
    first = [hit._replace(score=score) for hit in others[:1] if hit.message["content"] == question.text]
    return [*first, *plans.values(), *others[len(first) :]][: question.limit]


def _get_zone(question: MessageQuestion) -> tzinfo:
    return (question.now.tzinfo if question.now else None) or UTC
