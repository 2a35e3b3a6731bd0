"""Implement the `Search` port, using one embedding model for both memories and messages."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import (
    FoundMemory,
    IndexProgress,
    MessageAnswer,
    MessageQuestion,
    PastMoment,
    RankedMemory,
    SearchAnswer,
    SearchQuestion,
    Secrets,
)
from mnemolog.domain.ports.storage import Embedder, Scope, Store, Vectors
from mnemolog.domain.sharing import SHARED
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.projections.circuit_breaker import share_wait_budget
from mnemolog.projections.embedding.encoding import Encoding, encode, join_encodings
from mnemolog.projections.embedding.query_batcher import LazyEncoding, QueryBatcher
from mnemolog.projections.messages.indexed_vectors import IndexedVectors
from mnemolog.projections.messages.table import MessageTable
from mnemolog.projections.messages.vectors import MessageVectors
from mnemolog.projections.vectors.freshness import WaitIndexed
from mnemolog.projections.vectors.message_indexer import MessageIndexer, MessageIndexing
from mnemolog.projections.words.owners import WordSearch
from mnemolog.recall.calibration.calibrator import Calibrator
from mnemolog.recall.history.recent_queries import RecentQueries
from mnemolog.recall.language.passages import keep_ends
from mnemolog.recall.memories.handbook import ask_for_section, order_shared
from mnemolog.recall.memories.search import HybridSearch
from mnemolog.recall.messages import MessageSearch
from mnemolog.recall.planning.memory_questions import ask_for_memories, ask_for_shared
from mnemolog.recall.planning.small_talk import add_small_talk_level
from mnemolog.recall.planning.topic import Topic, read_topic

_EMBEDDED_QUERY_CHARACTERS = 1_000
"""Message queries are shortened to this length before embedding, because they are often whole messages."""


class ScopedSearch:
    """Implements the port `Search`."""

    def __init__(  # noqa: PLR0913 -- its ports and settings
        self,
        store: Store,
        vectors: Vectors,
        embedder: Embedder,
        indexed: WaitIndexed,
        *,
        wait: float,
        partitions: int = 1,
        cache_bytes: int = 256 << 20,
        message_vectors: MessageVectors | None = None,
        indexing: MessageIndexing | None = None,
        behind: Callable[[], str] = lambda: "",
        clock: Callable[[], int] = lambda: time.time_ns() // 1_000,
        locate_models: Callable[[], Path] | None = None,
        allows_statements: Callable[[], bool] = lambda: True,
    ) -> None:
        """`wait` is the index timeout in seconds. `behind` returns the reason why the index is lagging.

        By default, message vectors are stored in the same index and embedded by this process. `locate_models` returns
        the folder for caching the calibrations of custom models.
        """
        message_vectors = message_vectors or IndexedVectors(vectors)
        self._indexing = indexing or MessageIndexer(store, message_vectors, embedder)
        self._vectors = vectors
        self._embedder = embedder
        self._behind = behind
        self._queries = QueryBatcher(embedder, wait)
        self._wait = wait
        self._partitions = partitions
        self._words = WordSearch(store, cache_bytes // 4)
        self._memories = HybridSearch(store, vectors, indexed, self._words, wait=wait, clock=clock)
        self._allows_statements = allows_statements
        self._calibrator = Calibrator(embedder, locate_models, wait)
        self._messages = MessageSearch(
            store, message_vectors, self._indexing, self._calibrator, wait=wait, cache_bytes=cache_bytes * 3 // 4
        )

    async def search(self, scope: Scope, query: str, threshold: float, top: int) -> Sequence[FoundMemory]:
        """Return at most `top` memories with at least this similarity, best first. Raises Unavailable."""
        answer = await self.find(scope, SearchQuestion(query, "meaning", threshold=threshold, limit=top, strict=True))
        return [FoundMemory(hit.memory, hit.score) for hit in answer.hits]

    async def find(self, scope: Scope, question: SearchQuestion) -> SearchAnswer:
        """Return the best memories for a query, using semantic and keyword search."""
        with share_wait_budget():
            return await self._memories.find(self._find_partition(scope), scope, question, self._encode(question.text))

    async def find_past(self, scope: Scope, question: SearchQuestion, past: PastMoment) -> SearchAnswer:
        """Return the result that `find` would have given in the past, excluding memories that were later erased."""
        with share_wait_budget():
            return await self._memories.find_past(
                self._find_partition(scope), scope, question, self._encode(question.text), past
            )

    async def find_messages(self, scope: Scope, question: MessageQuestion) -> MessageAnswer:
        """Return the best messages for a query."""
        partition = self._find_partition(scope)
        plan, recent = await self._messages.plan(partition, scope, question)
        query = self._encode_once(question.text, recent)
        with share_wait_budget():
            return await self._messages.find(partition, scope, plan, query)

    async def find_both(self, scope: Scope, question: MessageQuestion) -> tuple[SearchAnswer, MessageAnswer]:
        """Search both memories and messages, unless the question excludes one of them."""
        if not self._allows_statements():
            if question.is_greeting:
                return SearchAnswer([]), MessageAnswer([])
            question = replace(question, statements=0, recent_tokens=0, turn="")
        with share_wait_budget():
            return await self._find_both(scope, question)

    async def _find_both(self, scope: Scope, question: MessageQuestion) -> tuple[SearchAnswer, MessageAnswer]:
        partition = self._find_partition(scope)
        if "messages" not in question.include:
            query = self._add_level(self._encode_once(question.text, RecentQueries()))
            topic = read_topic(question, MessageTable())
            return await self._find_memories(scope, question, topic, query), MessageAnswer([])

        plan, recent = await self._messages.plan(partition, scope, question)
        # Encode a follow-up together with the turns that it continues. The message and memory searches share the
        # encoding.
        if len(question.turns) > 1 and self._queries.may_have_tokens:
            query = self._add_level(self._encode_thread(question, recent))
        else:
            query = self._add_level(self._encode_once(plan.topic.subject or question.text, recent))
        messages = self._messages.find(partition, scope, plan, query)
        if "memories" not in question.include:
            return SearchAnswer([]), await messages
        return await asyncio.gather(self._find_memories(scope, question, plan.topic, query), messages)

    async def _find_memories(
        self, scope: Scope, question: MessageQuestion, topic: Topic, query: LazyEncoding
    ) -> SearchAnswer:
        own = self._memories.find(self._find_partition(scope), scope, ask_for_memories(question, topic), query)
        if not question.with_shared or topic.is_overview:  # Overviews don't include shared memories.
            return await own

        shared = self._find_shared(scope._replace(invoker=SHARED), ask_for_shared(question, topic), query)
        answers = await asyncio.gather(own, shared)
        return SearchAnswer([hit for hits, _ in answers for hit in hits], sum(waiting for _, waiting in answers))

    async def _find_shared(self, scope: Scope, question: SearchQuestion, query: LazyEncoding) -> SearchAnswer:
        """Search the shared memories. If they are unavailable, report one missing memory instead of failing."""
        partition = self._find_partition(scope)
        section_hits: Sequence[RankedMemory] = ()
        try:
            hits, waiting = await self._memories.find(partition, scope, question, query)
            if section_question := ask_for_section(question, hits):
                section_hits, _ = await self._memories.find(partition, scope, section_question, query)
        except Unavailable:
            return SearchAnswer([], waiting=1)
        return SearchAnswer(order_shared(hits, section_hits, question.text), waiting)

    async def find_secrets(self, scope: Scope, messages: Sequence[MessageRow]) -> Secrets:
        """Return which of these messages reveal a secret."""
        with share_wait_budget():
            return await self._messages.find_secrets(self._find_partition(scope), scope, messages)

    async def advance_index(self, scope: Scope) -> IndexProgress:
        """Start embedding an owner's texts, wait a few seconds, and return the progress.

        Raises Unavailable if the model or index is unavailable. No messages are embedded if the index rejects the
        model.
        """
        partition = self._find_partition(scope)
        messages = await self._messages.advance_index(partition, scope, partial(self._require_index, partition))
        memories = await self._memories.wait_for_index(partition, scope, self._encode("index"))
        if memories.waiting:
            await self._require_index(partition)
        return IndexProgress(messages.total + memories.total, messages.waiting + memories.waiting)

    async def wind_down(self) -> None:
        """Allow a short time to embed the queued messages. Call this before a short-lived process exits."""
        await asyncio.gather(self._indexing.wind_down(self._wait), self._calibrator.wait(self._wait))

    def measure_cache(self) -> int:
        """Return the approximate size in bytes of the cached indexes of recently searched owners."""
        return self._words.size + self._messages.size

    def count_backlog(self) -> int:
        """Return the number of messages that this process has yet to embed."""
        return self._indexing.count_backlog()

    @property
    def is_failing(self) -> bool:
        """Whether the latest query to the embeddings endpoint failed."""
        return bool(self._queries.watch.fault)

    async def find_fault(self) -> str:
        """Explain why search queries cannot be embedded at the endpoint, or return "" if there is no problem."""
        return await self._queries.find_fault()

    def explain_lag(self) -> str:
        """Explain why semantic search is lagging, or return "" if there is no known reason."""
        return self._behind()

    async def _require_index(self, partition: int) -> None:
        """Wait for the model. Raises Unavailable if it or the index cannot be used."""
        await asyncio.to_thread(encode, self._embedder, [])
        await self._vectors.checkpoint(partition)

    def _find_partition(self, scope: Scope) -> int:
        return partition_of(slot_of(*scope), self._partitions)

    def _encode(self, text: str) -> LazyEncoding:
        return LazyEncoding(self._queries.encode, text, self._wait)

    def _encode_once(self, text: str, recent: RecentQueries) -> LazyEncoding:
        return recent.share(self._encode(keep_ends(text, _EMBEDDED_QUERY_CHARACTERS)))

    def _encode_thread(self, question: MessageQuestion, recent: RecentQueries) -> LazyEncoding:
        """Encode several turns together, reusing their cached token vectors if available."""

        async def join_turns(text: str) -> Encoding:
            parts = [await self._encode_once(turn, recent).get() for turn in question.turns]
            return join_encodings(parts) or await self._queries.encode(text)

        return LazyEncoding(join_turns, keep_ends(question.text, _EMBEDDED_QUERY_CHARACTERS), self._wait)

    def _add_level(self, query: LazyEncoding) -> LazyEncoding:

        async def encode_with_level(embedded_text: str) -> Encoding:
            encoding = await query.get()  # Encode first, because the model's name is unknown until it has loaded.
            return add_small_talk_level(self._embedder.model, embedded_text, encoding)

        return LazyEncoding(encode_with_level, query.text, self._wait)
