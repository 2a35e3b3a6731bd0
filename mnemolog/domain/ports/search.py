"""The port `Search`, with its questions and answers."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal, NamedTuple, Protocol

from mnemolog.domain.ports.queries import MemoryRow, MessageRow
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.conditions import Condition


class FoundMemory(NamedTuple):
    """A search result: the memory as it is now, and its cosine similarity in 0..1."""

    memory: MemoryRow
    similarity: float


Mode = Literal["both", "meaning", "words"]
Sparing = Literal["first", "later"]


class Period(NamedTuple):
    """The times from `start` to before `end`, in µs."""

    start: int
    end: int


class DayName(NamedTuple):
    """The words with which a text may name a day: one of the numbers, and one of the months."""

    numbers: frozenset[str]
    months: frozenset[str]


@dataclass(frozen=True, slots=True)
class SearchQuestion:
    """A search among one owner's memories: by meaning, by words, or both.

    `threshold` is the lowest similarity of a result; with None, the best `limit` results are returned, however low
    their similarity is. A search by words has no similarity, so a threshold is a ValueError there. With `strict`, the
    search fails if some memories cannot be searched by meaning yet. With `periods`, only memories that were known or
    corrected in one of them are returned. The same holds for `named_periods`, except for memories that match strongly
    or name one of the `named_days`. `for_prompt` returns only the newest of equal texts, and leaves out similarities
    that the ranking does not need. `newest_first` orders by date, whatever the text is.
    """

    text: str
    mode: Mode = "both"
    where: Condition | None = None
    threshold: float | None = None
    limit: int = 10
    strict: bool = False
    periods: Sequence[Period] | None = None
    for_prompt: bool = False
    named_periods: Sequence[Period] | None = None
    named_days: Sequence[DayName] = ()
    newest_first: bool = False

    def __post_init__(self) -> None:
        """Refuse a threshold in a search by words."""
        if self.mode == "words" and self.threshold is not None:
            message = (
                "a threshold is a least similarity, which a search by words alone does not know: leave one of them"
            )
            raise ValueError(message)


class RankedMemory(NamedTuple):
    """A result: the memory as it is now, its score in 0..1 within this answer, and its cosine similarity.

    The similarity is None in a search by words, and for a memory that is not indexed yet.
    """

    memory: MemoryRow
    score: float
    similarity: float | None


class SearchAnswer(NamedTuple):
    """Results, best first. `waiting`: how many memories can be found only by words, as they are not indexed yet."""

    hits: Sequence[RankedMemory]
    waiting: int = 0


class PastMemory(NamedTuple):
    """A memory as it was, and its vector unless only words are searched."""

    memory: MemoryRow
    vector: Sequence[float] | None


class ReadPast(Protocol):
    """Reads an owner's memories from the log."""

    async def __call__(self, ids: Collection[str] | None, *, embed: bool) -> Sequence[PastMemory]:
        """Return those of these memories, or of all, that existed then; with `embed`, also their vectors."""
        ...


class PastMoment(NamedTuple):
    """A moment. Its `time` (µs) is None if it was named by a position in the log."""

    time: int | None
    read: ReadPast


@dataclass(frozen=True, slots=True)
class MessageQuestion:
    """A search among one owner's messages, said at or after `since` and before `until` (µs).

    Times in the text are counted from `now`, in its zone. `ongoing` is a conversation whose `skip_last` messages are
    left out. `for_prompt` returns only relevant messages, one of equal texts, and those around a hit soon after it. A
    question's short reply follows it, beyond the `limit`. `threshold` is then the least cosine, in place of the rules
    of relevance; 0 lifts them. `sparing` keeps to what stands out, for a conversation's first prompt or a later one.
    """

    text: str
    limit: int = 10
    conversation: str | None = None
    since: int | None = None
    until: int | None = None
    prefer_user: bool = True
    ongoing: str | None = None
    skip_last: int = 0
    now: datetime | None = None
    where: Condition | None = None
    for_prompt: bool = False
    threshold: float | None = None
    sparing: Sparing | None = None
    withdrawn_numbers: Sequence[int] = ()
    """The last messages of `ongoing` that are withdrawn, so that the caller does not have them either."""
    unseen_numbers: Sequence[int] = ()
    """The last messages of `ongoing` that are searched all the same, because the prompt lacks them or has a part."""
    include: Collection[Literal["memories", "messages"]] = ("memories", "messages")
    """What `find_both` searches."""


class RankedMessage(NamedTuple):
    """A result, with its speech as its content. Its score is in standard deviations of the owner's messages, about."""

    message: MessageRow
    score: float


class MessageAnswer(NamedTuple):
    """Results, best first. `waiting`: how many messages could be found only by words."""

    hits: Sequence[RankedMessage]
    waiting: int = 0


class IndexProgress(NamedTuple):
    """How many texts an owner has, and how many of them cannot be searched by meaning yet."""

    total: int
    waiting: int


class Search(Protocol):
    """Search within exactly one scope."""

    async def search(self, scope: Scope, query: str, threshold: float, top: int) -> Sequence[FoundMemory]:
        """Return at most `top` memories with at least the similarity `threshold`, best first.

        Waits until the index includes the scope's last change. Raises `Unavailable` if that takes too long or the index
        cannot be reached.
        """
        ...

    async def find(self, scope: Scope, question: SearchQuestion) -> SearchAnswer:
        """Return the memories that match a question best.

        Waits a short time for the index, then answers with what is indexed. Raises `Unavailable` if the memories cannot
        be read, and for a strict question also if not all of them can be searched by meaning in time.
        """
        ...

    async def find_past(self, scope: Scope, question: SearchQuestion, past: PastMoment) -> SearchAnswer:
        """Return what `find` would have at a moment, without the memories that were erased since."""
        ...

    async def find_messages(self, scope: Scope, question: MessageQuestion) -> MessageAnswer:
        """Return the messages that match a question best, and begin to embed those that have no vector."""
        ...

    async def find_both(self, scope: Scope, question: MessageQuestion) -> tuple[SearchAnswer, MessageAnswer]:
        """Return the best memories and the best messages, from one run of the model."""
        ...

    async def advance_index(self, scope: Scope) -> IndexProgress:
        """Have an owner's texts embedded, and wait a few seconds for that. Raises `Unavailable` if the model does."""
        ...

    def explain_lag(self) -> str:
        """Return why some memories cannot be searched by meaning yet.

        Empty if all can, or if this is not known here.
        """
        ...
