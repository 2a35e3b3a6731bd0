"""Compare a message with claims, in small steps that don't block the event loop.

A *claim* is a sentence of a memory or message that is being undone or erased. `service.echoes.repeats` scores how
unlikely it is that a sentence shares a claim's words by chance. This module applies that to stored messages of any
length:

    claims = await read_claims("My PIN is 4711.")
    text = await MessageText.read(answer_row, question="What is my PIN?")
    async for match in text.find_matches(claims, NEAR, word_counts):
        ...  # An echo if `match.is_echo`, and otherwise a near miss, which a user should review.

More comparisons produce more chance matches, so messages further from the source need a higher score.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, NamedTuple, Self

from mnemolog.domain.chat.speech import strip_machinery
from mnemolog.domain.chat.stored_values import get_words, iterate_values
from mnemolog.domain.ports.queries import Filter, PageEnd
from mnemolog.projections.words.content_words import cut_text, find_content_words
from mnemolog.projections.words.long_texts import process_text
from mnemolog.recall.language.wording import is_pleasantry
from mnemolog.service.echoes.long_answers import ChunkIndex
from mnemolog.service.echoes.rarity import WordCounts
from mnemolog.service.echoes.repeats import (
    Claim,
    CurrentText,
    Match,
    ParsedAnswer,
    ParsedQuestion,
    iterate_claims,
    parse_current_text,
)
from mnemolog.service.ports import Ports

NEAR_TURNS = 5
_CHUNK_CHARACTERS = 20_000
"""A longer text is cut into chunks, which are parsed one at a time."""
_QUESTION_CHARACTERS = 100_000
"""The maximum number of characters to read from a question."""
_THOROUGH_WORDS = 2_000
"""The number of claim words to compare with every chunk. After that, `ChunkIndex` selects the likely chunks."""

# How much work to do before yielding to the event loop.
_WORDS_PER_STEP = 200
_VALUES_PER_STEP = 500

# How many messages to sample for a user's common words, and how much of each message to read.
_COUNTED_MESSAGES = 300
_COUNTED_CHARACTERS = 5_000


class Margins(NamedTuple):
    """How far a match must exceed the usual threshold.

    Scores are base-10 logarithms, so a margin of 1 requires shared words that are ten times as rare.
    """

    words: float
    """The margin for the message's text."""
    values: float
    """The margin for its other stored values, such as metadata and the arguments of tool calls."""


OWN_TURN = Margins(words=0, values=0)
"""The margins for a reply in the same turn as the source."""
NEAR = Margins(words=0, values=1)
"""The margins for an answer that had the source in its prompt, or follows it within `NEAR_TURNS`."""
DISTANT = Margins(words=1, values=1)
"""The margins for any other message that may have seen the source."""


def choose_margins(turns_between: int) -> Margins:
    """Return the margins for a message that comes `turns_between` turns after its source."""
    if turns_between == 0:
        return OWN_TURN
    return NEAR if 0 < turns_between <= NEAR_TURNS else DISTANT


@dataclass(slots=True)
class WordCountCache:
    """A lazy cache of each owner's word counts `before` a timestamp (µs), excluding the sources.

    Words that a user often writes, such as the name of their town, are weak evidence of an echo.
    """

    ports: Ports
    tenant: str
    source_ids: Container[str]
    before: int
    _by_owner: dict[tuple[str, str], WordCounts] = field(default_factory=dict)

    async def read(self, owner: tuple[str, str]) -> WordCounts:
        """Return the word counts for an agent and user."""
        if owner not in self._by_owner:
            self._by_owner[owner] = await read_word_counts(self.ports, self.tenant, owner, self.before, self.source_ids)
        return self._by_owner[owner]


class ParsedText:
    """A text of any length, in chunks."""

    def __init__(self, chunks: Sequence[ParsedAnswer] = ()) -> None:
        self.chunks = chunks
        self.characters = sum(len(chunk.text) + len(chunk.question.text) for chunk in chunks)
        self._compared_words = 0
        self._has_rarest_word: dict[Claim, bool] = {}

    @classmethod
    async def read(cls, text: str, question: ParsedQuestion) -> Self:
        """Split a text into chunks, and each chunk into sentences and words."""
        chunks = cut_text(text, _CHUNK_CHARACTERS)
        return cls([await process_text(len(chunk), partial(ParsedAnswer, chunk, question)) for chunk in chunks])

    def has_rarest_word(self, claim: Claim) -> bool:
        """Return whether the text contains a claim's rarest word. If not, it may only be asking about the claim."""
        if claim not in self._has_rarest_word:
            self._has_rarest_word[claim] = any(chunk.has_rarest_word(claim) for chunk in self.chunks)
        return self._has_rarest_word[claim]

    async def find_matches(
        self, claims: Collection[Claim], margin: float, word_counts: WordCountCache, owner: tuple[str, str]
    ) -> AsyncGenerator[Match]:
        """Yield the echoes and near misses. The owner's word counts are only loaded if a word is shared."""
        if not self.chunks:
            return

        # Limit exhaustive comparisons of a long text across all calls, to avoid quadratic time.
        if len(self.chunks) > 1:
            self._compared_words += sum(len(claim.words) for claim in claims)
        compare = self._compare_with_all if self._compared_words <= _THOROUGH_WORDS else self._compare_with_chosen

        for number, batch in enumerate(_split_batches(claims)):
            if number > 0:
                await asyncio.sleep(0)
            if not any(chunk.shares_words(batch) for chunk in self.chunks):
                continue

            counts = await word_counts.read(owner)
            characters = self.characters + sum(len(claim.sentence) for claim in batch)
            for match in await process_text(characters, partial(compare, batch, counts, margin)):
                yield match

    @cached_property
    def _index(self) -> ChunkIndex:
        return ChunkIndex(self.chunks)

    def _compare_with_all(self, claims: Sequence[Claim], word_counts: WordCounts, margin: float) -> list[Match]:
        matches: list[Match] = []
        for chunk in self.chunks:
            related = [claim for claim in claims if chunk.shares_words([claim])]
            matches += chunk.find_matches(related, word_counts, margin, len(self.chunks))
        return matches

    def _compare_with_chosen(self, claims: Sequence[Claim], word_counts: WordCounts, margin: float) -> list[Match]:
        matches: list[Match] = []
        for claim in claims:
            for chunk in self._index.choose_chunks(claim, word_counts):
                matches += chunk.find_matches([claim], word_counts, margin, len(self.chunks))
        return matches


@dataclass(frozen=True, slots=True)
class MessageText:
    """A message, parsed for comparison. `words` is its text, and `values` holds its metadata and tool arguments."""

    owner: tuple[str, str]
    words: ParsedText
    values: ParsedText

    @classmethod
    async def read(cls, row: Mapping[str, Any], question: str) -> Self:
        """Split a message into words. Words that also occur in `question` are not evidence of an echo."""
        values: dict[str, None] = {}  # an ordered set
        for count, value in enumerate(iterate_values(row), 1):
            values[value] = None
            if count % _VALUES_PER_STEP == 0:
                await asyncio.sleep(0)

        question = question[:_QUESTION_CHARACTERS]
        parsed_question = await process_text(len(question), partial(ParsedQuestion, question, row["invoker"]))
        return cls(
            (row["agent"], row["invoker"]),
            await ParsedText.read(get_words(row), parsed_question),
            await ParsedText.read("\n".join(values), parsed_question),
        )

    async def find_matches(
        self, claims: Collection[Claim], margins: Margins, word_counts: WordCountCache
    ) -> AsyncGenerator[Match]:
        """Yield the echoes and near misses, first in the words and then in the other values."""
        for text, margin in zip((self.words, self.values), margins, strict=True):
            async with aclosing(text.find_matches(claims, margin, word_counts, self.owner)) as matches:
                async for match in matches:
                    yield match


async def read_claims(text: str, *, by_assistant: bool = False, current_text: str = "") -> list[Claim]:
    """Return the claims of a text of any length, as `iterate_claims` finds them.

    Greetings and thanks are excluded, because repeating them reveals nothing about the user.
    """
    await asyncio.sleep(0)
    current = await process_text(len(current_text), partial(parse_current_text, current_text))
    chunks = cut_text(text, _CHUNK_CHARACTERS)

    claims: list[Claim] = []
    for chunk in chunks:
        claims += await process_text(len(chunk), partial(_read_chunk, chunk, current, by_assistant=by_assistant))

    if by_assistant:  # Scale each claim's size to the length of the whole message.
        return [claim._replace(size=claim.size * len(chunks)) for claim in claims]
    return claims


async def read_words(text: str) -> set[str]:
    """Return the content words of a text of any length."""
    return await process_text(len(text), partial(find_content_words, text))


async def read_word_counts(
    ports: Ports, tenant: str, owner: tuple[str, str], before: int, source_ids: Container[str]
) -> WordCounts:
    """Count the words in an owner's last messages before a timestamp (µs), so that later text has no influence.

    If there are too few, the user's later messages are added. Later answers never are, so that repeating a false claim
    cannot make it look like common wording.
    """
    word_counts = WordCounts()
    earlier = await ports.provenance.find_before(tenant, *owner, before, _COUNTED_MESSAGES)
    for row in earlier:
        await asyncio.sleep(0)
        if row["id"] not in source_ids and not row.get("withdrawn"):
            word_counts.add_earlier(row["content"][:_COUNTED_CHARACTERS])

    if missing := _COUNTED_MESSAGES - len(earlier):
        for row in await ports.queries.messages(tenant, Filter(*owner, role="USER"), 0, missing, PageEnd(before, "")):
            await asyncio.sleep(0)
            if row["id"] not in source_ids and not row.get("withdrawn"):
                word_counts.add_later(strip_machinery(row["content"][:_COUNTED_CHARACTERS]), row["group"])
    return word_counts


def _read_chunk(chunk: str, current: CurrentText, *, by_assistant: bool) -> list[Claim]:
    claims = iterate_claims(chunk, current, by_assistant=by_assistant)
    return [claim for claim in claims if not is_pleasantry(claim.sentence)]


def _split_batches(claims: Iterable[Claim]) -> Iterator[list[Claim]]:
    batch: list[Claim] = []
    words = 0
    for claim in claims:
        batch.append(claim)
        words += len(claim.words)
        if words >= _WORDS_PER_STEP:
            yield batch
            batch, words = [], 0
    if batch:
        yield batch
