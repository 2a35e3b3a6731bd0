"""Find the messages that repeat a source, so that an undo or an erasure can cascade to them.

An *echo* is a message that saw a source (see `readers`) and repeats it, in its text or any other stored value. An echo
only becomes a source for the claims that it repeats, never for its own words, so a chain cannot drift.

A *source* is a memory or message that is being undone or erased, and its *claims* are its sentences. A *near miss*
shares words with a claim, but too few to be an echo.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from contextlib import aclosing
from dataclasses import dataclass, field, replace

from mnemolog.domain.chat.bookkeeping import is_note
from mnemolog.domain.chat.speech import strip_machinery
from mnemolog.domain.chat.steps import read_all_calls
from mnemolog.domain.chat.stored_values import get_words, iterate_values
from mnemolog.domain.ports.queries import MemoryRow, MessageRow
from mnemolog.domain.text.plurals import format_count
from mnemolog.projections.words.content_words import spell_words
from mnemolog.service.echoes.comparison import DISTANT, MessageText, ParsedText, WordCountCache, read_claims
from mnemolog.service.echoes.readers import ALL_TIMES, MESSAGE_VERSION, Readers, Reading, Source, make_filter
from mnemolog.service.echoes.repeats import Claim, Match
from mnemolog.service.ports import Ports

_PLAUSIBLE_ECHOES = 20
_SHOWN_WORDS = 20
_SHOWN_WORD_CHARACTERS = 100
_SPELLED_CHARACTERS = 100_000


@dataclass(slots=True)
class Answer:
    """The result of comparing a message with the sources. `given` holds the ids of those that were in its prompt.

    `claims` holds the claims that the message repeats, and `words` holds the words that it shares with them. If it
    repeats none, `words` comes from its near misses. `score` is the best match's score. `lacks_list` is set if a near
    miss has words of unknown rarity.
    """

    row: MessageRow
    given: set[str] = field(default_factory=set)
    claims: set[Claim] = field(default_factory=set)
    words: set[str] = field(default_factory=set)
    score: float = -math.inf
    lacks_list: bool = False

    @property
    def is_echo(self) -> bool:
        """Whether the message repeats a source."""
        return bool(self.claims)

    @property
    def is_possible(self) -> bool:
        """Whether the message is not an echo, but close enough that a person should review it."""
        return bool(self.words) and not self.is_echo

    def spell_words(self) -> list[str]:
        """Return the first few shared words, as the answer spells them."""
        if not self.words:
            return []
        return spell_shared(self.words, "\n".join([get_words(self.row), *iterate_values(self.row)]))

    def add_match(self, match: Match, *, is_echo: bool) -> None:
        """Record an echo or a near miss. The first echo discards the words of near misses."""
        self.score = max(self.score, match.score)
        self.lacks_list |= match.lacks_list
        if is_echo and not self.is_echo:
            self.words.clear()
        if is_echo or not self.is_echo:
            self.words |= match.claim.required_words or match.words
        if is_echo:
            self.claims.add(match.claim)


def spell_shared(words: AbstractSet[str], text: str) -> list[str]:
    """Return the first few of these words, as they are spelled in a text."""
    spellings = spell_words(words, text[:_SPELLED_CHARACTERS])
    return [spelling[:_SHOWN_WORD_CHARACTERS] for spelling in spellings[:_SHOWN_WORDS]]


def warn_of_many_echoes(echoes: int, answers: int) -> list[str]:
    """Return a warning if implausibly many of the answers appear to be echoes."""
    if echoes <= max(_PLAUSIBLE_ECHOES, answers // 10):
        return []
    return [
        (
            f"{echoes:,} of {answers:,} answers appear to repeat this content, which is unusually many; "
            "check their shared words"
        )
    ]


def warn_of_missing_list(answers: Iterable[Answer]) -> list[str]:
    """Return a warning if some answers could not be confirmed as echoes because their language has no word list."""
    if not (count := sum(answer.lacks_list and answer.is_possible for answer in answers)):
        return []
    reason = "there is no word list for the language, so only literal repetitions are matched"
    return [f"{format_count(count, 'answer')} may repeat this content, but will be kept unless included; {reason}"]


class EchoFinder:
    """Finds the messages that saw a source, and stores them in `answers`.

    If `user` is set, only that user's messages can be echoes. `reader` is the user of a restricted credential, and
    hides all other users' messages. For a `reversible` operation, an answer that merely confirms a source also counts
    as an echo.
    """

    def __init__(self, ports: Ports, tenant: str, user: str | None, reader: str | None, *, reversible: bool) -> None:
        self._user = user
        self._reversible = reversible
        self._readers = Readers(ports, tenant, reader, self._get_repeated)

        self._waiting: dict[str, Source] = {}
        """The sources whose readers have not been found yet."""
        self._source_ids: set[str] = set()
        self._word_counts = WordCountCache(ports, tenant, self._source_ids, ports.clock())

        self._texts: dict[str, MessageText] = {}
        self._callers: dict[str, MessageRow] = {}
        """The readers that called a tool."""
        self.answers: dict[str, Answer] = {}

    @property
    def echoes(self) -> list[Answer]:
        """The answers that repeat a source and are not sources themselves, oldest first."""
        echoes = [answer for answer in self.answers.values() if answer.is_echo]
        return sorted(echoes, key=lambda answer: answer.row["created"])

    def list_reached(self) -> list[MessageRow]:
        """Return the answers, the other replies in turns that used a source, and tool calls made after an echo.

        An echo may be an offer, which a later turn carries out after the user says "Yes, please".
        """
        first_echoes = {make_filter(echo.row): echo.row["number"] for echo in reversed(self.echoes)}
        later = [row for row in self._callers.values() if row["number"] > first_echoes.get(make_filter(row), math.inf)]
        return [*(answer.row for answer in self.answers.values()), *self._readers.list_turn_rows(), *later]

    def can_be_echo(self, row: MessageRow) -> bool:
        """Return whether a message can be an echo. It must be addressed to the user, and not be a source itself."""
        return row["id"] not in self._source_ids and row["role"] != "USER" and self._user in {None, row["invoker"]}

    async def add_memory(self, row: MemoryRow, texts: Mapping[int, str], remaining_text: str = "") -> None:
        """Add the versions of a memory, with their texts, to the sources.

        An answer is not an echo if everything that it repeats is also in `remaining_text`.
        """
        by_text = {
            text: frozenset(await read_claims(text, current_text=remaining_text)) for text in set(texts.values())
        }
        if texts:
            self._add_source(Source(row, {version: by_text[text] for version, text in texts.items()}))

    async def add_messages(self, rows: Iterable[MessageRow]) -> None:
        """Add messages to the sources."""
        for row in rows:
            self._source_ids.add(row["id"])
            claims = await read_claims(row["content"], by_assistant=row["role"] != "USER")
            self._add_source(Source(row, {MESSAGE_VERSION: frozenset(claims)}))

    async def search(self, limit: int, period: range = ALL_TIMES) -> None:
        """Find the echoes of any new sources, then their echoes, and so on. Stop once there are more than `limit`.

        `period` (µs) only limits the first round of answers that were given these sources.
        """
        echo_count = 0
        while self._waiting:
            sources = [*self._waiting.values()]
            self._waiting = {}
            async with aclosing(self._readers.find(sources, period)) as readings:
                async for reading in readings:
                    if await self._check_reader(reading):
                        echo_count += 1
                    if echo_count > limit:
                        return
            period = ALL_TIMES

    def _add_source(self, source: Source) -> None:
        self._waiting[source.row["id"]] = source
        self._word_counts.before = min(self._word_counts.before, source.row["created"])

    def _get_repeated(self, identifier: str) -> frozenset[Claim]:
        return frozenset(self.answers[identifier].claims if identifier in self.answers else ())

    async def _check_reader(self, reading: Reading) -> bool:
        """Compare a message with the claims that it saw, and return whether it just became an echo.

        A message that repeats new claims is queued as a source.
        """
        row = reading.row
        answer = self.answers.get(row["id"]) or Answer(row)
        repeated_before = len(answer.claims)
        answer.given |= reading.given_ids
        if self._reversible and (is_note(row) or read_all_calls(row)):
            self._callers[row["id"]] = row

        if self.can_be_echo(row):
            await self._compare_answer(answer, reading)
        elif row["role"] == "USER" and not self._reversible and row["id"] not in self._source_ids:
            await self._compare_question(answer, reading)

        if answer.given or answer.words:
            self.answers[row["id"]] = answer
        if len(answer.claims) > repeated_before:
            self._waiting[row["id"]] = Source(row, {MESSAGE_VERSION: frozenset(answer.claims)}, is_echo=True)
        return answer.is_echo and not repeated_before

    async def _compare_answer(self, answer: Answer, reading: Reading) -> None:
        """Compare an answer with the claims that it saw, skipping those that it is already known to repeat."""
        text = self._texts.get(answer.row["id"])
        for margins, seen in reading.claims.items():
            claims = (seen - answer.claims) if answer.claims else seen  # Avoid copying a large set for each message.
            if claims:
                text = text or await MessageText.read(answer.row, await self._read_question_text(answer.row))
                async for match in text.find_matches(claims, margins, self._word_counts):
                    answer.add_match(match, is_echo=match.is_echo(reversible=self._reversible))
        answer.claims |= reading.copied
        if text and reading.given_ids:  # Cache the parsed text, since it may be compared with other echoes later.
            self._texts[answer.row["id"]] = text

    async def _compare_question(self, answer: Answer, reading: Reading) -> None:
        """Mark a user's own message as a possible echo if its text, title or metadata repeats a claim."""
        claims = frozenset().union(*reading.claims.values())
        text = await MessageText.read(answer.row, "")
        # Accept any match in the title or metadata, but ignore text that merely asks about the claim.
        async for match in replace(text, words=ParsedText()).find_matches(claims, DISTANT, self._word_counts):
            answer.add_match(match, is_echo=False)
        async for match in replace(text, values=ParsedText()).find_matches(claims, DISTANT, self._word_counts):
            if match.is_echo(reversible=False) and text.words.has_rarest_word(match.claim):
                answer.add_match(match, is_echo=False)

    async def _read_question_text(self, answer: MessageRow) -> str:
        """Return the text of an answer's question. The answer can repeat these words without being an echo.

        Recalled context is stripped from the text. If the question is itself a source, the result is empty.
        """
        question = await self._readers.read_question(answer)
        return strip_machinery(question["content"]) if question and question["id"] not in self._source_ids else ""
