"""One owner's last queries, so that a text goes through a model with token vectors once.

Callers store a turn before or after they search with it, and the turns that continue it search with it again.
"""

from __future__ import annotations

from mnemolog.projections.embedding.query_batcher import LazyEncoding

_MOST_QUERIES = 16
"""Enough for the threads of three conversations that go on side by side."""


class RecentQueries:
    """Belongs to one event loop."""

    def __init__(self) -> None:
        self._queries: dict[str, LazyEncoding] = {}
        """The one that was used longest ago comes first."""

    @property
    def size(self) -> int:
        """The number of bytes in memory, about."""
        encodings = (query.encoding for query in self._queries.values())
        return sum(encoding.tokens.vectors.nbytes for encoding in encodings if encoding and encoding.tokens)

    def share(self, query: LazyEncoding) -> LazyEncoding:
        """Return the recent query with the same text, or else this one, which is kept."""
        # An endpoint's encoding has no tokens and is not reused, since it may be the void one of a refused query.
        self._queries = {
            text: kept for text, kept in self._queries.items() if kept.encoding is None or kept.encoding.tokens
        }
        query = self._queries.pop(query.text, query)
        self._queries[query.text] = query
        if len(self._queries) > _MOST_QUERIES:
            del self._queries[next(iter(self._queries))]
        return query

    def copy_by_text(self) -> dict[str, LazyEncoding]:
        """Return the queries by their texts."""
        return dict(self._queries)
