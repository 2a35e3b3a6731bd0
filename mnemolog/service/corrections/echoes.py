"""Find the answers that repeat something, for an undo or an erasure to take them along.

An echo was given a source and repeats it, as `projections.words.repeats` judges. An echo passes on the statements that
it repeats, and none of its own words, so a chain cannot drift. A prompt has the last messages of its conversation
anyway, so those count as given, too.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Collection, Container, Iterable, Mapping
from dataclasses import dataclass, field

from mnemolog.domain.ports.queries import Filter, MemoryRow, MessageRow, PageEnd
from mnemolog.domain.speech import strip_machinery
from mnemolog.projections.words.rarity import Habits
from mnemolog.projections.words.repeats import Reply, Statement, list_statements
from mnemolog.projections.words.telling import spell_words
from mnemolog.service.paging import iterate_rows
from mnemolog.service.ports import Ports

_RECENT_MESSAGES = 10
"""So many messages follow a source in the prompts of its conversation; it is the default of `skip_last`."""
_HABIT_MESSAGES = 300
_HABIT_CHARACTERS = 5_000
_PLAUSIBLE_ECHOES = 20
_SHOWN_WORDS = 20
_SHOWN_WORD_CHARACTERS = 100


@dataclass(frozen=True, slots=True)
class _Source:
    """A memory or `message` with its statements, by version."""

    id: str
    statements: Mapping[int, Collection[Statement]]
    message: MessageRow | None = None


@dataclass(slots=True)
class Answer:
    """A message, and the ids of the sources that it was `given`.

    An echo has the `statements` that it repeats. `words` are those that it shares with them, or else with its close
    calls. `score` is that of its best match.
    """

    row: MessageRow
    given: set[str] = field(default_factory=set)
    statements: set[Statement] = field(default_factory=set)
    words: set[str] = field(default_factory=set)
    score: float = -math.inf

    @property
    def is_echo(self) -> bool:
        """Whether it repeats a source."""
        return bool(self.statements)

    @property
    def is_possible(self) -> bool:
        """Whether it is no echo, but close enough for a person to look at it."""
        return bool(self.words) and not self.is_echo

    def spell_words(self) -> list[str]:
        """Return the first of the shared words, as the answer spells them."""
        spellings = spell_words(self.words, self.row["content"]) if self.words else []
        return [spelling[:_SHOWN_WORD_CHARACTERS] for spelling in spellings[:_SHOWN_WORDS]]


async def read_habits(
    ports: Ports, tenant: str, owner: tuple[str, str], before: int, source_ids: Container[str]
) -> Habits:
    """Count the words of an owner's last messages before a time (µs), which cannot come from what was said later.

    If those are few, the person's later messages fill in, never the answers: a lie must not become common by spreading.
    """
    habits = Habits()
    earlier = await ports.provenance.find_before(tenant, *owner, before, _HABIT_MESSAGES)
    for row in earlier:
        await asyncio.sleep(0)
        if row["id"] not in source_ids and not row.get("withdrawn"):
            habits.add_earlier(row["content"][:_HABIT_CHARACTERS])
    if missing := _HABIT_MESSAGES - len(earlier):
        for row in await ports.queries.messages(tenant, Filter(*owner, role="USER"), 0, missing, PageEnd(before, "")):
            await asyncio.sleep(0)
            if row["id"] not in source_ids and not row.get("withdrawn"):
                habits.add_later(strip_machinery(row["content"][:_HABIT_CHARACTERS]), row["group"])
    return habits


def warn_of_many_echoes(echoes: int, answers: int) -> list[str]:
    """Return a warning if the echoes are many, and more than a tenth of the answers that were given any of it."""
    if echoes <= max(_PLAUSIBLE_ECHOES, answers // 10):
        return []
    return [f"{echoes:,} of {answers:,} answers count as echoes, which is unusually many; check their shared words"]


class EchoFinder:
    """Collects the `answers` to sources. With `user`, only that person's answers can be echoes.

    With `reader`, a person's credential, the answers to other people are not even listed. If the caller's work is
    `reversible`, a confirmation is an echo, too.
    """

    def __init__(self, ports: Ports, tenant: str, user: str | None, reader: str | None, *, reversible: bool) -> None:
        self._ports = ports
        self._tenant = tenant
        self._user = user
        self._reader = reader
        self._reversible = reversible
        self._waiting: dict[str, _Source] = {}
        self._source_ids: set[str] = set()
        self._since: int | None = None
        self._replies: dict[str, Reply] = {}
        self._habits: dict[tuple[str, str], Habits] = {}
        self.answers: dict[str, Answer] = {}

    @property
    def echoes(self) -> list[Answer]:
        """The answers that repeat a source and are none themselves, oldest first."""
        echoes = [answer for answer in self.answers.values() if answer.is_echo]
        return sorted(echoes, key=lambda answer: answer.row["created"])

    def can_be_echo(self, row: MessageRow) -> bool:
        """Tell whether a message is an answer to the person, and no source itself."""
        return row["id"] not in self._source_ids and row["role"] != "USER" and self._user in {None, row["invoker"]}

    async def add_memory(self, row: MemoryRow, texts: Mapping[int, str]) -> None:
        """Add the versions of a memory, with their texts, to the sources."""
        await asyncio.sleep(0)
        by_text = {text: list_statements(text) for text in set(texts.values())}
        if texts:
            statements = {version: by_text[text] for version, text in texts.items()}
            self._add_source(_Source(row["id"], statements), row["created"])

    async def add_messages(self, rows: Iterable[MessageRow]) -> None:
        """Add messages to the sources."""
        for row in rows:
            await asyncio.sleep(0)
            self._source_ids.add(row["id"])
            statements = list_statements(row["content"], by_assistant=row["role"] != "USER")
            self._add_source(_Source(row["id"], {1: statements}, row), row["created"])

    async def search(self, limit: int) -> None:
        """Follow the sources that were added since the last search. Stop when there are more than `limit` echoes."""
        while self._waiting and limit >= 0:
            source = self._waiting.pop(next(iter(self._waiting)))
            async for row, statements, was_given in self._find_readers(source):
                await asyncio.sleep(0)  # Reads from a cache never give way to other callers.
                answer = self.answers.get(row["id"]) or Answer(row)
                was_echo = answer.is_echo
                answer.given |= {source.id} if was_given else set()
                if self.can_be_echo(row) and (statements := statements - answer.statements):
                    await self._compare(answer, statements)
                if answer.given or answer.words:
                    self.answers[row["id"]] = answer
                limit -= answer.is_echo and not was_echo

    def _add_source(self, source: _Source, created: int) -> None:
        self._waiting[source.id] = source
        self._since = created if self._since is None else min(created, self._since)

    async def _find_readers(self, source: _Source) -> AsyncIterator[tuple[MessageRow, set[Statement], bool]]:
        """Yield the messages whose writers saw a source, each with the statements, and whether it is recorded."""
        read = self._ports.queries.messages
        async for row in iterate_rows(read, self._tenant, Filter(invoker=self._reader, given=source.id)):
            versions = {
                given_source["version"] for given_source in row["given"] if given_source["id"] == source.id
            } & source.statements.keys()
            if versions:
                yield row, set().union(*(source.statements[version] for version in versions)), True
        if (message := source.message) is not None:
            conversation = Filter(message["agent"], message["invoker"], message["group"])
            after = PageEnd(message["created"], message["id"])
            for row in await read(self._tenant, conversation, 0, _RECENT_MESSAGES, after):
                if row["role"] == "ASSISTANT":
                    yield row, set(source.statements[1]), False

    async def _compare(self, answer: Answer, statements: set[Statement]) -> None:
        """Note the statements that an answer repeats. With new ones, it becomes a source."""
        row = answer.row
        if row["id"] not in self._replies:
            self._replies[row["id"]] = Reply(row["content"], await self._read_question(row), row["invoker"])
        reply = self._replies[row["id"]]
        if not reply.shares_words(statements):
            return
        owner = row["agent"], row["invoker"]
        if owner not in self._habits:
            self._habits[owner] = await read_habits(
                self._ports, self._tenant, owner, self._since or 0, self._source_ids
            )
        for match in reply.find_matches(statements, self._habits[owner]):
            answer.score = max(answer.score, match.score)
            if match.is_echo(reversible=self._reversible):
                if not answer.is_echo:
                    answer.words.clear()
                answer.words |= match.words
                answer.statements.add(match.statement)
                self._waiting[row["id"]] = _Source(row["id"], {1: answer.statements}, row)
            elif not answer.is_echo:
                answer.words |= match.words

    async def _read_question(self, answer: MessageRow) -> str:
        """Return an answer's question, without a context in it. One that is taken back excuses nothing."""
        question = await self._ports.provenance.find_question(self._tenant, answer)
        return strip_machinery(question["content"]) if question and question["id"] not in self._source_ids else ""
