"""Search the messages of one owner.

1. A search waits briefly for the vectors of a few new messages. It never waits for a history to be embedded, and it
   survives a failure of the model or the index: messages without a vector are found by their words, and counted.
2. Hits are read from the view, so nothing is shown that was erased during the search.
3. Messages that fail the condition, or that a large undo has withdrawn, are left out of the selection unread.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from copy import copy
from itertools import chain, islice

import numpy as np

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import IndexProgress, MessageAnswer, MessageQuestion, RankedMessage, Secrets
from mnemolog.domain.ports.storage import Scope, Store
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.embedding.query_batcher import LazyEncoding
from mnemolog.projections.messages.table import Mask, MessageTable
from mnemolog.projections.messages.vectors import MessageVectors, TableVectors
from mnemolog.projections.owner_cache import OwnerCache
from mnemolog.projections.vectors.message_indexer import AWAITED_MESSAGES, MessageIndexing
from mnemolog.projections.words.long_texts import process_text
from mnemolog.recall.calibration.calibrator import Calibrator
from mnemolog.recall.calibration.fitting import Calibration
from mnemolog.recall.history.index import MessageIndex
from mnemolog.recall.history.reader import HitReader, Rows
from mnemolog.recall.history.recent_queries import RecentQueries
from mnemolog.recall.history.secrets import rate_secrecy
from mnemolog.recall.history.snapshot import History
from mnemolog.recall.planning.prepared_query import prepare_query
from mnemolog.recall.planning.thread import choose_inherited
from mnemolog.recall.planning.topic import Topic, read_topic
from mnemolog.recall.ranking.repeats import RepeatFinder
from mnemolog.recall.ranking.scoring import MessageRanking
from mnemolog.recall.ranking.stray_secrets import drop_stray_secrets
from mnemolog.recall.ranking.subject import add_chance
from mnemolog.recall.sources.overview import collect_overview, list_own_messages
from mnemolog.recall.sources.plans import add_plans, list_plan_candidates
from mnemolog.recall.sources.recent import collect_recent
from mnemolog.recall.sources.statements import StatementRanking, find_statements
from mnemolog.recall.weights import WEIGHTS

WaitForModel = Callable[[], Awaitable[object]]

_MOST_ROWS = 2_000
_INDEXING_WAIT_SECONDS = 2.0


class MessageSearch:
    """Searches messages, with a cache of each owner's index. For use on one event loop."""

    def __init__(
        self,
        store: Store,
        vectors: MessageVectors,
        indexing: MessageIndexing,
        calibrator: Calibrator,
        *,
        wait: float,
        cache_bytes: int,
    ) -> None:
        """`wait` is the timeout for missing vectors, in seconds."""
        self._store = store
        self._vectors = vectors
        self._indexing = indexing
        self._calibrator = calibrator
        self._indexes = OwnerCache[MessageIndex](store, cache_bytes)
        self._calibration: Calibration | None = None
        self._wait = min(wait, _INDEXING_WAIT_SECONDS)

    @property
    def size(self) -> int:
        """The approximate size in memory, in bytes."""
        return self._indexes.size

    async def advance_index(self, partition: int, scope: Scope, wait_for_model: WaitForModel) -> IndexProgress:
        """Start embedding an owner's messages, wait briefly, and return the progress. Raises embedding errors."""
        async with self._use_index(partition, scope) as index:
            async with index.open_table() as table:
                if not len(table):
                    return IndexProgress(0, 0)
            await wait_for_model()
            progress = await self._wait_for_vectors(index, _INDEXING_WAIT_SECONDS)
        if progress.waiting:
            return progress

        self._calibrator.start()
        texts_left = await self._calibrator.wait(_INDEXING_WAIT_SECONDS)  # Or a slow model would seem to be stuck.
        return IndexProgress(progress.total + texts_left, texts_left)

    async def read_question(
        self, partition: int, scope: Scope, question: MessageQuestion
    ) -> tuple[Topic, RecentQueries]:
        """Return a question's topic among an owner's messages, and the owner's recent queries. This needs no model."""
        async with self._use_index(partition, scope) as index, index.open_table() as table:
            return read_topic(question, table), index.queries

    async def find(  # noqa: PLR0915 -- one step for each source
        self, partition: int, scope: Scope, question: MessageQuestion, topic: Topic, query: LazyEncoding
    ) -> MessageAnswer:
        """Return the best messages for a question. Raises Unavailable if the view cannot be read."""
        async with self._use_index(partition, scope) as index:
            encoding = calibration = None
            with suppress(Unavailable, TimeoutError):
                encoding = await self._encode_query(index, question, query)
            if encoding and (question.for_prompt or topic.periods):
                calibration = await self._load_calibration(encoding)
                encoding = add_chance(self._calibrator.model, calibration, query.text, encoding)

            async with index.open_table(refresh=False) as table:  # `read_question` has refreshed it.
                showable = table.select(question)
                selected_count = int(np.count_nonzero(showable))
                if not selected_count:
                    return MessageAnswer([])

                ranking = None
                unembedded_count = selected_count
                if encoding is not None:
                    with suppress(Unavailable):
                        await index.vectors.find_embedded()
                        if not question.is_greeting:
                            ranking = await _rank_with_vectors(index.vectors, table, question, topic, encoding)
                        unembedded_count = _count_missing(table, question)
                if not question.is_greeting:
                    ranking = ranking or MessageRanking(table, prepare_query(table, question, topic, None))

                if not question.turns:  # The first search of a context asks for all of them.
                    with suppress(Unavailable):  # The next search retries.
                        await index.request_vectors()

                reader = HitReader(self._store, partition, index, table, question.where)
                hidden = await index.withdrawals.list_places() + _list_failing(table, question)

                showable[hidden] = False
                repeats = RepeatFinder(copy(table), showable, topic.periods)  # Growing replaces the table's arrays.

                known = _list_known(table, question)  # These still count as repeats, or each look-up would find fewer.
                hidden += known
                showable = showable & ~table.find_copies(question.text)
                showable[known] = False
                own_messages = list_own_messages(table, showable) if topic.is_overview else []
                plan_places = list_plan_candidates(table, showable, topic.plan_days, question)
                history = History(index, table, reader, calibration)
                statements = await _rank_statements(
                    history, ranking, showable, question, topic=topic, encoding=encoding
                )

        if statements:
            reader.expect(statements.list_likely_places())
        if topic.is_overview:
            hits = await collect_overview(own_messages, question.limit, reader.read)
        elif ranking is None:
            hits = []
        else:
            hits = await _collect_hits(ranking, question.limit, hidden, reader.read)
            hits = await drop_stray_secrets(hits, ranking, history)
        if question.turns:
            hits = choose_inherited(hits)
        if question.for_prompt:
            hits = await repeats.add_repeats(hits, reader.places, reader.read)
        if plan_places:
            rows = await reader.read(plan_places)
            candidates = [row for place in plan_places if (row := rows[place])]
            hits = await asyncio.to_thread(add_plans, hits, candidates, topic.plan_days, question)
        if statements:
            hits = [*hits, *await statements.collect()]
        if question.recent_tokens and calibration and not (topic.selects or topic.is_overview):
            hits = [*hits, *await collect_recent(history, showable, question, hits)]
        return MessageAnswer(hits, unembedded_count)

    async def find_secrets(self, partition: int, scope: Scope, messages: Sequence[MessageRow]) -> Secrets:
        """Return which messages give a secret. Only a user's is sure: an answer may just speak of passwords."""
        rows = {row["id"]: row for row in messages}
        async with self._use_index(partition, scope) as index:
            async with index.open_table(refresh=False) as table:
                places = {identifier: place for place, identifier in enumerate(table.ids) if identifier in rows}
                reader = HitReader(self._store, partition, index, table, None)
                history = History(index, table, reader, self._calibration)
            await reader.adopt({place: rows[identifier] for identifier, place in places.items()})
            found = await history.find_secrets(list(places.values()))
        secrets = {table.ids[place]: secrecy for place, secrecy in found.items()}

        # The results of tools, and the messages of other agents, have no vectors here.
        others = [row for row in messages if row["id"] not in places]
        characters = sum(len(row["content"]) for row in others)
        ratings = await process_text(
            characters, lambda: {row["id"]: rate_secrecy(row["content"], 0.0) for row in others}
        )
        secrets |= {identifier: secrecy for identifier, secrecy in ratings.items() if secrecy >= WEIGHTS.stray_secret}

        sure = {row["id"] for row in messages if row["role"] == "USER" and secrets.get(row["id"]) == math.inf}
        return Secrets(sure, guessed=secrets.keys() - sure)

    async def _load_calibration(self, encoding: Encoding) -> Calibration | None:
        """Return the model's calibration. Behind an endpoint, even a built-in model gives no token vectors to probe."""
        calibration = await self._calibrator.get()
        if calibration and encoding.tokens is None:
            calibration = calibration._replace(token_probes=calibration.token_probes[:0])
        self._calibration = calibration
        return calibration

    def _use_index(self, partition: int, scope: Scope) -> AbstractAsyncContextManager[MessageIndex]:
        return self._indexes.use(
            partition, scope, lambda: MessageIndex(self._store, self._vectors, self._indexing, partition, scope)
        )

    async def _encode_query(
        self, index: MessageIndex, question: MessageQuestion, query: LazyEncoding
    ) -> Encoding | None:
        """Encode the query and wait for a few new messages' vectors.

        Return None if there is nothing to compare with.
        """
        async with index.open_table(refresh=False) as table:
            if not table.select(question).any():
                return None
            if len(table) > AWAITED_MESSAGES and not await index.vectors.has_any():
                return None
            unembedded_count = _count_missing(table, question)
        encoding = await query.get()
        if unembedded_count:
            with suppress(Unavailable):  # The existing vectors are still usable.
                await self._wait_for_vectors(index, self._wait, question)
        return encoding

    async def _wait_for_vectors(
        self, index: MessageIndex, seconds: float, question: MessageQuestion | None = None
    ) -> IndexProgress:
        """Request the missing vectors and wait for them.

        With a question, wait only for its messages, if few are missing.
        """
        deadline = time.monotonic() + seconds
        waits = 0
        while True:
            # If a vector is still missing after a wait, its message may have been erased.
            async with index.open_table(refresh=question is None or waits > 1) as table:
                await index.vectors.find_embedded()
                progress = IndexProgress(len(table), int(np.count_nonzero(~table.embedded)))
                if question and (progress.waiting > AWAITED_MESSAGES or not _count_missing(table, question)):
                    return progress
                if not progress.waiting or time.monotonic() >= deadline:
                    return progress

                if not waits:
                    await index.request_vectors()

            await self._indexing.wait(index.scope, deadline - time.monotonic())
            waits += 1


def _list_failing(table: MessageTable, question: MessageQuestion) -> list[int]:
    """Return the positions of the messages that surely fail the question's condition."""
    if question.where is None:
        return []
    return list(np.flatnonzero(table.find_failing(question.where)).tolist())


def _list_known(table: MessageTable, question: MessageQuestion) -> list[int]:
    """Return the positions of the messages that the caller has."""
    if not question.known_ids:
        return []
    return [place for place, identifier in enumerate(table.ids) if identifier in question.known_ids]


async def _rank_statements(
    history: History,
    ranking: MessageRanking | None,
    among: Mask,
    question: MessageQuestion,
    *,
    topic: Topic,
    encoding: Encoding | None,
) -> StatementRanking | None:
    """Rank the statements of an open table. Return None if the question gets none, or the index is away."""
    calibration = history.calibration
    if not (question.statements and calibration and encoding) or (ranking and not ranking.cosines):
        return None

    turn = calibration.probe_turn(encoding.vector)
    count = question.statements
    if topic.selects or topic.is_overview or topic.wants_answer or encoding.readable < WEIGHTS.readable:
        return None
    try:
        found = await find_statements(history, among, calibration, encoding)
    except Unavailable:
        return None

    cosines = ranking.cosines.weighted if ranking and ranking.cosines else np.zeros(len(among))
    return StatementRanking(history, found, turn, cosines / (1 - encoding.chance.usual), count) if len(found) else None


async def _rank_with_vectors(
    vectors: TableVectors, table: MessageTable, question: MessageQuestion, topic: Topic, encoding: Encoding
) -> MessageRanking:
    """Rank an open table by words and meaning. Raises Unavailable."""
    query = prepare_query(table, question, topic, encoding)
    ranking = MessageRanking(table, query, await vectors.compare(query) if query.weighted else None)
    if places := [place for place in ranking.needs_tokens() if table.embedded[place]]:
        ranking.rescore(await vectors.read_tokens(places))
    return ranking


async def _collect_hits(
    ranking: MessageRanking, limit: int, hidden: list[int], read_rows: Callable[[Sequence[int]], Awaitable[Rows]]
) -> list[RankedMessage]:
    """Return the best messages that may be shown. A short reply follows its question, with the same score.

    The `hidden` messages are excluded from the start. For any other message, only its row tells whether it may be
    shown. If a message may not, the selection is repeated without it, so that it does not represent its copies, bring
    in its reply, or let weaker messages in.
    """
    rows: Rows = {}
    count = limit
    while True:
        excluded = [place for place, row in rows.items() if row is None]
        choice = ranking.choose(count, hidden + excluded)
        hit_scores = {
            place: score
            for best, score in islice(choice.scores.items(), min(limit, choice.most))
            for place in (best, *choice.attached.get(best, ()))
        }

        places = deciding = [*hit_scores, *choice.strongest[:1]]
        if excluded:  # Reading ahead keeps the rounds few if most messages are excluded.
            copies = islice((place for place in ranking.list_copies(excluded) if place not in rows), count)
            places = [*choice.scores, *chain(*choice.attached.values()), *choice.strongest, *copies]
            count = min(4 * count, _MOST_ROWS)

        rows |= await read_rows([place for place in dict.fromkeys(places) if place not in rows])
        if all(rows[place] for place in deciding):
            return [
                RankedMessage(row, score, whole=place in choice.whole)
                for place, score in hit_scores.items()
                if (row := rows[place])
            ]


def _count_missing(table: MessageTable, question: MessageQuestion) -> int:
    return int(np.count_nonzero(table.select(question) & ~table.embedded))
