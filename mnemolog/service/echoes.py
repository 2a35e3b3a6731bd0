"""Find the answers that repeat something, for an undo or an erasure to take them along.

An echo was given a source, and shares a word with it that its own question lacks. It is a source in turn, with
the words that it repeats and the names and numbers beside them. With all its words, one echo would take along nearly
every later answer. A prompt has the last messages of its conversation anyway, so those count as given, too.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass, field

from mnemolog.domain.ports.queries import Filter, MessageRow, PageEnd
from mnemolog.domain.speech import strip_machinery
from mnemolog.projections.words.telling import find_names, find_telling_words, split_sentences
from mnemolog.service.paging import iterate_rows
from mnemolog.service.ports import Ports

_RECENT_MESSAGES = 10
"""So many messages follow a source in the prompts of its conversation; it is the default of `skip_last`."""


@dataclass(frozen=True, slots=True)
class _Source:
    """A memory or `message` with its words, by version. `first_hand` are the words of what is taken back itself."""

    id: str
    words: Mapping[int, set[str]]
    first_hand: set[str]
    message: MessageRow | None = None


@dataclass(slots=True)
class Answer:
    """A message, and the ids of the sources that it was `given`. If it is an echo, `repeats` has the words."""

    row: MessageRow
    given: set[str] = field(default_factory=set)
    repeats: set[str] = field(default_factory=set)


class EchoFinder:
    """Collects the `answers` to sources. With `user`, only that person's answers can be echoes.

    With `reader`, a person's credential, the answers to other people are not even listed.
    """

    def __init__(self, ports: Ports, tenant: str, user: str | None, reader: str | None) -> None:
        self._ports = ports
        self._tenant = tenant
        self._user = user
        self._reader = reader
        self._waiting: dict[str, _Source] = {}
        self._taken: set[str] = set()
        self._answer_words: dict[str, set[str]] = {}
        self._question_words: dict[str, set[str]] = {}
        self.answers: dict[str, Answer] = {}

    @property
    def echoes(self) -> list[Answer]:
        """The answers that repeat a source and are none themselves, oldest first."""
        return sorted((one for one in self.answers.values() if one.repeats), key=lambda one: one.row["created"])

    async def add_memory(self, identifier: str, texts: Mapping[int, str]) -> None:
        """Add the versions of a memory, with their texts, to the sources."""
        await asyncio.sleep(0)
        by_text = {text: find_telling_words(text) for text in set(texts.values())}
        words = {version: by_text[text] for version, text in texts.items()}
        if words:
            self._waiting[identifier] = _Source(identifier, words, set().union(*by_text.values()))

    async def add_messages(self, rows: Iterable[MessageRow]) -> None:
        """Add messages to the sources."""
        for row in rows:
            await asyncio.sleep(0)
            words = find_telling_words(row["content"])
            self._taken.add(row["id"])
            self._waiting[row["id"]] = _Source(row["id"], {1: words}, words, row)

    async def search(self, limit: int) -> None:
        """Follow the sources that were added since the last search. Stop when there are more than `limit` echoes."""
        while self._waiting and limit >= 0:
            source = self._waiting.pop(next(iter(self._waiting)))
            async for row, words, was_given in self._find_readers(source):
                await asyncio.sleep(0)  # Reads from a cache never give way to other callers.
                answer = self.answers.get(row["id"]) or Answer(row)
                was_echo = bool(answer.repeats)
                answer.given |= {source.id} if was_given else set()
                if row["id"] not in self._taken and row["role"] != "USER" and self._user in {None, row["invoker"]}:
                    await self._compare(answer, words, source.first_hand)
                if answer.given or answer.repeats:
                    self.answers[row["id"]] = answer
                limit -= bool(answer.repeats) and not was_echo

    async def _find_readers(self, source: _Source) -> AsyncIterator[tuple[MessageRow, set[str], bool]]:
        """Yield the messages whose writers saw a source, each with the words that count, and whether it is recorded."""
        read = self._ports.queries.messages
        async for row in iterate_rows(read, self._tenant, Filter(invoker=self._reader, given=source.id)):
            versions = {item["version"] for item in row["given"] if item["id"] == source.id} & source.words.keys()
            if versions:
                yield row, set().union(*(source.words[version] for version in versions)), True
        if (message := source.message) is not None:
            conversation = Filter(message["agent"], message["invoker"], message["group"])
            after = PageEnd(message["created"], message["id"])
            for row in await read(self._tenant, conversation, 0, _RECENT_MESSAGES, after):
                if row["role"] == "ASSISTANT":
                    yield row, source.first_hand, False

    async def _compare(self, answer: Answer, words: set[str], first_hand: set[str]) -> None:
        """Note the words that an answer repeats. With new ones, it becomes a source."""
        row = answer.row
        if row["id"] not in self._answer_words:
            self._answer_words[row["id"]] = find_telling_words(row["content"])
        own_words = self._answer_words[row["id"]]
        if words.isdisjoint(own_words):
            return
        innocent = await self._read_question(row) | find_telling_words(row["invoker"])
        repeated = (words & own_words) - innocent - answer.repeats
        if not repeated:
            return
        answer.repeats |= repeated
        first_hand = first_hand & own_words
        carried = repeated | first_hand
        for sentence in split_sentences(row["content"]) if repeated & first_hand else ():
            if find_telling_words(sentence) & repeated & first_hand:
                carried |= find_names(sentence) - innocent
        if waiting := self._waiting.get(row["id"]):
            carried |= waiting.words[1]
            first_hand |= waiting.first_hand
        self._waiting[row["id"]] = _Source(row["id"], {1: carried}, first_hand, row)

    async def _read_question(self, answer: MessageRow) -> set[str]:
        """Return the words of an answer's question, without a context in it. If it is taken back, it has none."""
        if answer["id"] not in self._question_words:
            question = await self._ports.provenance.find_question(self._tenant, answer)
            excuses = question is not None and question["id"] not in self._taken
            self._question_words[answer["id"]] = (
                find_telling_words(strip_machinery(question["content"])) if question and excuses else set()
            )
        return self._question_words[answer["id"]]
