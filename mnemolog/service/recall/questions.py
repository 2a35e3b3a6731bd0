"""Turn a context request into searches: one for the turn itself, and others for the turns that it may continue.

A *thread* is the user's turns since the request that they continue. *Statements* (what users say about themselves) and
recent messages are *unasked*, meaning that they need not match the query. A *look-up* is a search that the model
requests.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import datetime

from mnemolog.domain.chat.speech import extract_speech, strip_machinery
from mnemolog.domain.chat.transcript import drop_pending, list_speaking
from mnemolog.domain.ports.queries import Filter, MessageRow
from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.ports.storage import Scope
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.words.long_texts import process_rows
from mnemolog.recall.language.passages import keep_ends
from mnemolog.recall.language.wording import is_small_talk, is_steering
from mnemolog.recall.planning.asks_overview import asks_for_overview
from mnemolog.recall.planning.thread import PAUSE_MICROSECONDS, Turn, find_thread
from mnemolog.recall.weights import WEIGHTS
from mnemolog.service.recall.models import ContextRequest
from mnemolog.service.recall_times import resolve_range
from mnemolog.service.where import parse_where

_LINE_TOKENS, _MIN_CANDIDATES, _MAX_CANDIDATES = 20, 10, 100
"""Fetch one candidate of each kind for every `_LINE_TOKENS` tokens of the budget, within these limits."""
_INHERITED_CANDIDATES = 20
MAX_QUERY_CHARACTERS = 10_000
_MOST_STATEMENTS = 30
EARLIER_MESSAGES = 50
"""How many recent messages to read when looking for the earlier turns of the current thread."""


def make_question(tenant: str, request: ContextRequest, now: datetime) -> MessageQuestion:
    """Build the search for a context request's own turn. Raises ServiceError for an invalid range or filter."""
    since, until = resolve_range(request.since, request.until, now.tzinfo)
    return MessageQuestion(
        keep_ends(strip_machinery(request.query), MAX_QUERY_CHARACTERS),
        limit=min(max(request.budget // _LINE_TOKENS, _MIN_CANDIDATES), _MAX_CANDIDATES),
        since=since,
        until=until,
        prefer_user=request.prefer_user,
        ongoing=request.conversation,
        skip_last=request.skip_last,
        now=now,
        where=parse_where(tenant, request.where),
        for_prompt=True,
        threshold=request.threshold,
        sparing=request.sparing,
        whole="always" if request.whole else "if_asked",
        include=request.include,
    )


def make_look_up(question: MessageQuestion, known_ids: Collection[str], taken_places: int) -> MessageQuestion:
    """Build the search for a model's look-up. It reads extra candidates, because some are already known."""
    return replace(question, known_ids=known_ids, limit=min(question.limit + taken_places, _MAX_CANDIDATES))


async def list_questions(
    queries: StoreQueries, scope: Scope, request: ContextRequest, question: MessageQuestion, now: int
) -> list[MessageQuestion]:
    """Return the searches to run for a turn. The first is the main one, and the others each add a few hits."""
    if request.sparing:  # Run fewer searches, since the model still has the earlier turns' contexts.
        return await _list_sparing(queries, scope, request, question)

    statements = _count_statements(request)
    recent_tokens = request.budget if statements and request.recent_messages else 0
    if recent_tokens:
        question = replace(question, turn=question.text)

    earlier_turns = await _list_turns(await _read_chat(queries, scope, request), now)
    threads = _list_threads(find_thread(question.text, earlier_turns), _keep_if_searched(request, question.text))
    if threads:
        first = _ask_about(question, threads[0])
    elif statements and question.text:
        # Don't search for small talk, but still include statements and recent messages.
        first = replace(question, is_greeting=True, with_shared=False)
    else:
        return []

    limit = min(question.limit, _INHERITED_CANDIDATES)
    inherited = [replace(_ask_about(question, turns), turns=turns, limit=limit) for turns in threads[1:]]
    return [replace(first, statements=statements, recent_tokens=recent_tokens), *inherited]


async def _list_sparing(
    queries: StoreQueries, scope: Scope, request: ContextRequest, question: MessageQuestion
) -> list[MessageQuestion]:
    """Return at most one search, for a model that still has the contexts of its earlier turns."""
    if not _keep_if_searched(request, question.text):
        return []
    if request.sparing == "first":
        return [question]
    if is_steering(question.text):
        return []

    rows = await _read_chat(queries, scope, request)
    return [replace(question, withdrawn_numbers=[row["number"] for row in rows if row.get("withdrawn")])]


def _keep_if_searched(request: ContextRequest, turn: str) -> list[str]:
    """Return the turn if it needs a search. Small talk is skipped unless the caller forces a search."""
    is_searched = request.threshold == 0 or request.whole or not is_small_talk(turn) or asks_for_overview(turn)
    return [turn] if turn and is_searched else []


def _list_threads(earlier: list[str], own: list[str]) -> list[list[str]]:
    """Group the turns into queries: the current turn, the earlier request that it may continue, and the whole thread.

    The request is also searched on its own, because a few replies would drown it out.
    """
    threads = [[text] for text in dict.fromkeys([*own, *earlier[:1]])]
    if len(earlier) + len(own) > 1:
        threads.append([*earlier, *own])
    return threads


def _ask_about(question: MessageQuestion, turns: Sequence[str]) -> MessageQuestion:
    text = "\n".join(turns)
    return replace(
        question,
        text=text,
        # Searching shared memories is too slow for several turns.
        with_shared=question.with_shared and len(turns) == 1,
        whole=question.whole if text == question.text else "never",  # Only the current turn needs full answers.
    )


async def _read_chat(queries: StoreQueries, scope: Scope, request: ContextRequest) -> Sequence[MessageRow]:
    if request.conversation is None:
        return []
    chat = Filter(scope.agent, scope.invoker, request.conversation)
    return await queries.latest_messages(scope.tenant, chat, EARLIER_MESSAGES)


async def _list_turns(chat: Sequence[MessageRow], now: int) -> list[Turn]:
    """Return what was said in a chat within the last `PAUSE_MICROSECONDS`."""
    start = now - PAUSE_MICROSECONDS
    rows = [row for row in list_speaking(drop_pending(chat)) if row.get("said", row["created"]) > start]
    speeches = await extract_speeches(rows)
    return [Turn(speeches[row["id"]], by_assistant=row["role"] == "ASSISTANT") for row in rows if speeches[row["id"]]]


async def extract_speeches(rows: Sequence[MessageRow]) -> dict[str, str]:
    """Return the spoken text of each message, by id."""
    return await process_rows(rows, lambda: {row["id"]: extract_speech(row) for row in rows})


def _count_statements(request: ContextRequest) -> int:
    """Return the maximum number of statements for a context, or 0 if the request only wants matches."""
    if not request.statements or request.threshold is not None or request.whole:
        return 0
    return min(math.ceil(request.budget / WEIGHTS.statement_tokens), _MOST_STATEMENTS)
