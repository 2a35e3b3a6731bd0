"""Collect the most recent messages for a context, regardless of the query's wording or language.

1. Early in a chat, the end of the previous chat comes first. The user's own messages follow, newest first.
2. Short replies include their question. Other assistant messages are omitted, because they rarely help and expose more
   data.
3. Secrets are excluded. Long messages are checked in full, and then shortened to their beginning and end.

The service later filters out anything that could reveal hidden text (see `service.recall.recent_filter`).
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import numpy as np

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import MessageQuestion, RankedMessage, Source
from mnemolog.projections.messages.table import NONE, Mask, select_top
from mnemolog.recall.history.snapshot import History
from mnemolog.recall.language.passages import add_last_question, split_sentences_keeping_dates
from mnemolog.recall.planning.thread import may_resume
from mnemolog.recall.sources.room import may_leave_room

_ENDING_MESSAGES = 4
_OPENING_TURNS = 2
"""After this many user turns, the end of the previous chat is no longer included."""
_BEGINNING_CHARACTERS, _END_CHARACTERS = 180, 120
_LAST_SENTENCE_CHARACTERS = 200
_WORD_AT_END, _WORD_AT_START = re.compile(r"\s\S{0,20}\Z"), re.compile(r"\A\S{0,20}\s")
"""Match the last and first words of a slice, which may have been cut in half."""


async def collect_recent(
    history: History, among: Mask, question: MessageQuestion, found: Sequence[RankedMessage]
) -> list[RankedMessage]:
    """Return recent messages, newest first. Nothing is read if the `found` lines already fill the budget."""
    has_room = may_leave_room(found, question.recent_tokens)
    if not has_room and not may_resume(question.turn):
        return []

    table = history.table
    # `newest`, `ending` and `places` are table positions. Tool calls (`is_step`) are excluded.
    newest = select_top(np.where(among & ~table.is_step, table.time, -np.inf), question.limit).tolist()
    ending = _list_ending(history, newest, question)
    places = [place for place in newest if place in ending or (has_room and not table.by_assistant[place])]
    shown = await _read_harmless(history, [place for place in history.add_questions(places) if among[place]])

    hits: dict[str, RankedMessage] = {}
    for place in filter(shown.__contains__, places):
        source: Source = "ending" if place in ending else "recent"
        # The timestamp serves as the score, so sorting by score puts the newest first.
        hit = RankedMessage(_shorten(shown[place]), int(table.time[place]), source=source)
        for line in _add_question(history, place, hit, shown):
            hits[line.message["id"]] = line
    return list(hits.values())


def _add_question(
    history: History, place: int, hit: RankedMessage, shown: dict[int, MessageRow]
) -> list[RankedMessage]:
    """Return a hit with the question it answers, if any, because "In Porto." is ambiguous on its own."""
    asked = history.find_question(place)
    if asked == NONE or not history.table.asks[asked]:
        return [hit]

    is_clear_alone = place in history.probes.in_first_person
    if asked not in shown:
        return [hit] if is_clear_alone else []
    reply = hit if is_clear_alone else hit._replace(only_with=(shown[asked]["id"],))
    return [reply, hit._replace(message=_keep_question(shown[asked]))]


def _list_ending(history: History, newest: Sequence[int], question: MessageQuestion) -> list[int]:
    """Return the final messages of the previous chat, unless the current chat is already under way."""
    table = history.table
    in_ongoing = table.conversation == table.conversations.get(question.ongoing or "", NONE)
    # Don't count the current turn, which may already have been stored.
    earlier_turns = np.count_nonzero(in_ongoing & ~table.by_assistant) - (table.find_open_turn(question) != NONE)
    if earlier_turns >= _OPENING_TURNS:
        return []

    others = [place for place in newest if not in_ongoing[place]]
    return [place for place in others if table.conversation[place] == table.conversation[others[0]]][:_ENDING_MESSAGES]


async def _read_harmless(history: History, places: Sequence[int]) -> dict[int, MessageRow]:
    secrets = await history.find_secrets(places)
    rows = await history.reader.read(places)
    return {place: row for place, row in rows.items() if row and place not in secrets}


def _shorten(row: MessageRow) -> MessageRow:
    """Cut out the middle of a long message, between words if it has spaces."""
    text = row["content"]
    if len(text) <= _BEGINNING_CHARACTERS + _END_CHARACTERS:
        return row
    beginning = _WORD_AT_END.sub("", text[:_BEGINNING_CHARACTERS])
    end = _WORD_AT_START.sub("", text[-_END_CHARACTERS:])
    if row["role"] == "ASSISTANT":  # Keep an answer's last sentence, because the next turn continues from it.
        sentences = split_sentences_keeping_dates(text[-_LAST_SENTENCE_CHARACTERS:])
        if len(sentences) > 1 and len(sentences[-1]) > len(end):
            end = sentences[-1]
    return {**row, "content": f"{beginning} … {end}"} if len(beginning) + len(end) < len(text) else row


def _keep_question(row: MessageRow) -> MessageRow:
    if len(row["content"]) <= _BEGINNING_CHARACTERS + _END_CHARACTERS:
        return row
    return {**row, "content": add_last_question("", row["content"]).strip()}
