"""Work out which search results an answer was given. ADK does not tell the service a search's session or invocation.

We match by query text: `preload_memory` searches for the question, and `load_memory` for its `query` argument. Both
appear in the session.
"""

from __future__ import annotations

import time
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from google.adk.events import Event

from mnemolog.client import ContextItem, Entry
from mnemolog.client.recall import MOST_GIVEN
from mnemolog.integrations.google_adk.events import extract_text

_MAX_SEARCHES = 10_000


class _Result(NamedTuple):
    id: str
    version: int
    conversation: str | None


class _Search(NamedTuple):
    owner: tuple[str, str]
    query_hash: int
    timestamp: float
    results: list[_Result]


class SearchLog:
    """Remembers a service's recent searches. It keeps no text, because we couldn't erase it later."""

    def __init__(self) -> None:
        self._searches: deque[_Search] = deque(maxlen=_MAX_SEARCHES)

    def record(self, user: str, agent: str, query: str, items: Iterable[Entry | ContextItem]) -> None:
        """Record the results of a search."""
        results = [
            _Result(item.id, item.version, item.conversation if isinstance(item, ContextItem) else None)
            for item in items
        ]
        self._searches.append(_Search((user, agent), _hash_query(query), time.time(), results))

    def find_given(
        self, user: str, agent: str, session_id: str, events: Sequence[Event]
    ) -> dict[str, list[dict[str, Any]]]:
        """Return each reply's sources by event id, excluding messages from the same session."""
        searches = defaultdict(list)
        for search in self._searches.copy():  # Another thread may append.
            if search.owner == (user, agent):
                searches[search.query_hash].append(search)

        # Track each invocation's start time, and the ids and versions found by its searches, in order.
        start_times: dict[str, float] = {}
        sources: dict[str, dict[tuple[str, int], None]] = defaultdict(dict)
        given = {}
        for event in events:
            start_time = start_times.setdefault(event.invocation_id, event.timestamp)
            found = sources[event.invocation_id]
            if event.author != "user" and found:
                given[event.id] = [{"id": item_id, "version": version} for item_id, version in [*found][-MOST_GIVEN:]]
            for query in _list_queries(event):
                for result in _list_results(searches[_hash_query(query)], since=start_time):
                    if result.conversation != session_id:
                        found[result.id, result.version] = None
        return given


def _list_results(searches: Iterable[_Search], since: float) -> list[_Result]:
    return [result for search in searches if search.timestamp >= since for result in search.results]


def _list_queries(event: Event) -> list[str]:
    if event.author == "user":
        return [extract_text(event.content)]
    return [str((call.args or {}).get("query", "")) for call in event.get_function_calls()]


def _hash_query(query: str) -> int:
    return hash(tuple(query.split()))
