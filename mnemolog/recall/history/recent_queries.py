"""A cache of one owner's recent queries, so that a model with token vectors encodes each text once.

A turn's text is used for searching, for storage, and again when later turns continue it.

Without the cache, a turn with follow-up questions takes about 30% more CPU time with the default model.
"""

from __future__ import annotations

from mnemolog.projections.embedding.query_batcher import LazyEncoding

_MOST_QUERIES = 16
"""Enough for three concurrent conversations."""


class RecentQueries:
    """An LRU cache of query encodings, for use on one event loop."""

    def __init__(self) -> None:
        self._queries: dict[str, LazyEncoding] = {}

    @property
    def size(self) -> int:
        """The approximate size in memory, in bytes."""
        encodings = (query.encoding for query in self._queries.values())
        return sum(encoding.tokens.vectors.nbytes for encoding in encodings if encoding and encoding.tokens)

    def share(self, query: LazyEncoding) -> LazyEncoding:
        """Return the cached query with the same text, or else cache and return this query."""
        # Drop encodings that came from an endpoint, because they may be placeholders for rejected queries.
        self._queries = {
            text: kept for text, kept in self._queries.items() if kept.encoding is None or kept.encoding.tokens
        }
        query = self._queries.pop(query.text, query)
        self._queries[query.text] = query
        if len(self._queries) > _MOST_QUERIES:
            del self._queries[next(iter(self._queries))]
        return query

    def copy_by_text(self) -> dict[str, LazyEncoding]:
        """Return a copy of the cache, keyed by query text."""
        return dict(self._queries)
