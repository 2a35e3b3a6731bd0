"""Merge the hits of a context's searches.

A turn runs up to three searches: for its own text, for the earlier request that it may continue, and for the whole
thread.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Container, Iterable, Sequence
from typing import NamedTuple, TypeVar

from mnemolog.domain.ports.queries import MemoryRow, MessageRow, get_version
from mnemolog.domain.ports.search import RankedMemory, RankedMessage
from mnemolog.recall.planning.thread import choose_inherited
from mnemolog.recall.weights import WEIGHTS
from mnemolog.service.recall.models import ContextRequest

_Hit = TypeVar("_Hit", RankedMemory, RankedMessage)


class QueryHits(NamedTuple):
    """One query's hits across all of a context's agents. `missing` counts texts that were only searched by keyword."""

    text: str
    gain: float
    """A bonus that is added to the messages' scores when searches are merged."""
    memories: list[RankedMemory]
    shared: list[RankedMemory]
    messages: list[RankedMessage]
    missing: int
    unasked: list[RankedMessage]
    """Messages that are included without matching the query: the user's statements, and recent messages."""


class Hits(NamedTuple):
    """The memories and messages that may enter a context."""

    pinned: list[MemoryRow]
    memories: list[RankedMemory]
    messages: list[RankedMessage]

    def drop_if(self, is_unwanted: Callable[[MemoryRow | MessageRow], bool]) -> Hits:
        """Remove the hits whose rows match a condition."""
        return Hits(
            [row for row in self.pinned if not is_unwanted(row)],
            [hit for hit in self.memories if not is_unwanted(hit.memory)],
            [hit for hit in self.messages if not is_unwanted(hit.message)],
        )

    def exclude(self, versions: Container[tuple[str, int]]) -> Hits:
        """Remove the hits whose id and version are in `versions`. Messages always have version 1."""
        return Hits(
            [row for row in self.pinned if (row["id"], get_version(row)) not in versions],
            [hit for hit in self.memories if (hit.memory["id"], get_version(hit.memory)) not in versions],
            [hit for hit in self.messages if (hit.message["id"], 1) not in versions],
        )

    def drop(self, ids: Collection[str]) -> Hits:
        """Return the hits without these memories and messages."""
        return self.drop_if(lambda row: row["id"] in ids) if ids else self

    def drop_unasked(self, ids: Container[str]) -> Hits:
        """Return the hits without these messages, but keep any that match the query."""
        kept = [hit for hit in self.messages if hit.source == "match" or hit.message["id"] not in ids]
        return self._replace(messages=kept)


def merge_searches(
    searches: Sequence[QueryHits], pinned: list[MemoryRow], previous: Sequence[RankedMessage], request: ContextRequest
) -> Hits:
    """Merge the hits of all searches, best first within each source, and remove any that the request excludes.

    `previous` contains the last messages of the previous conversation, if they were requested.
    """
    unasked = sorted((hit for search in searches for hit in search.unasked), key=lambda hit: -hit.score)
    hits = Hits(pinned, _merge_memories(searches, request), [*_merge_messages(searches, previous), *unasked])
    return hits.exclude({(item.id, item.version) for item in request.exclude})


def _merge_memories(searches: Sequence[QueryHits], request: ContextRequest) -> list[RankedMemory]:
    """Return the user's memories, best first, and then the shared ones. With `sparing`, weak matches are dropped."""
    gains = [0.0] * len(searches)
    memories = _merge_hits([search.memories for search in searches], gains)
    if request.sparing and request.threshold is None:
        memories = [hit for hit in memories if hit.score >= WEIGHTS.sparing_memory]
    return memories + _merge_hits([search.shared for search in searches], gains)


def _merge_messages(searches: Sequence[QueryHits], previous: Sequence[RankedMessage]) -> list[RankedMessage]:
    """Return the end of the previous conversation, and then the messages of all searches, best first."""
    # Keep all hits of the main search, but only selected hits of the searches for earlier turns.
    hits = [choose_inherited(search.messages) if number else search.messages for number, search in enumerate(searches)]
    messages = _merge_hits(hits, [search.gain for search in searches])

    # Pick the best answers to show in full, across all agents and searches.
    answers = sorted((hit for search in searches for hit in search.messages if hit.whole), key=lambda hit: -hit.score)
    first = {get_hit_id(hit): hit for hit in (*previous, *answers[: WEIGHTS.whole_answers])}
    others = [hit for hit in messages if get_hit_id(hit) not in first]
    return [*first.values(), *(hit._replace(whole=False) if hit.whole else hit for hit in others)]


def _merge_hits(searches: Sequence[Sequence[_Hit]], gains: Iterable[float]) -> list[_Hit]:
    """Merge the hits of several searches without duplicates, best first.

    Searches have different score scales, so scores are shifted to align the top ones before each search's gain is
    added.
    """
    tops = [max((hit.score for hit in hits), default=-math.inf) for hits in searches]
    best: dict[str, _Hit] = {}
    for hits, top, gain in zip(searches, tops, gains, strict=True):
        shift = max(tops) - top
        for hit in hits:
            identifier, score = get_hit_id(hit), hit.score + shift + gain
            if identifier not in best or score > best[identifier].score:
                best[identifier] = hit if score == hit.score else hit._replace(score=score)
    return sorted(best.values(), key=lambda hit: -hit.score)


def get_hit_id(hit: RankedMemory | RankedMessage) -> str:
    """Return the id of a hit's memory or message."""
    return hit.memory["id"] if isinstance(hit, RankedMemory) else hit.message["id"]
