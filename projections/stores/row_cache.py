"""Cache the most frequent reads in memory: rows that were just written, and credentials.

Only for a store whose tables one process alone writes, through one connection.

1. The response to a write contains the written row, so that row is read just after the commit.
2. Every request reads a credential's row. These rows seldom change. From the start of a batch that changes any of them
   until its commit is recorded here, reads bypass the cache. So the cache never serves a row that a finished commit has
   removed.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Mapping, Sequence

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.storage import Row
from mnemolog.domain.values.view_ops import Op

Page = Sequence[tuple[int, str, Row]]
_MAX_ROWS, _MAX_ROW_CHARACTERS = 2_000, 2_000
"""The most cached rows, and the most characters of a cached row."""
_MAX_PAGES = 10_000


class RowCache:
    """A cache of rows and pages.

    Any thread may read; the writer wraps each commit in `begin_batch` and `finish_batch`.
    """

    def __init__(self, kinds: Sequence[str] = ()) -> None:
        """`kinds` are the kinds of rows whose index pages are cached."""
        self._key_parts = tuple(f"/{kind}/" for kind in kinds)
        self._index_prefixes = tuple(f'["{kind}",' for kind in kinds)
        self._lock = threading.Lock()
        self._rows = OrderedDict[str, str]()
        self._pages: dict[object, Page] | None = {}

    def rows(self, keys: Sequence[str]) -> Sequence[Row | None]:
        """Return these rows as of the last batch, or an empty sequence if any of them is not cached."""
        with self._lock:
            texts = [self._rows[key] for key in keys if key in self._rows]
        return [canonical_json.reread(text) for text in texts] if len(texts) == len(keys) else ()

    def pages(self, index: str) -> dict[object, Page] | None:
        """Return the cache for the pages of an index; None if they are not cached at present.

        Call this before reading the table. A change replaces the whole dictionary, so a stale page is never served.
        """
        pages = self._pages if index.startswith(self._index_prefixes) else None
        if pages is not None and len(pages) >= _MAX_PAGES:
            pages.clear()
        return pages

    def begin_batch(self, ops: Sequence[Op]) -> None:
        """Invalidate the cached data that a batch is about to change."""
        with self._lock:
            for op in ops:
                self._rows.pop(op.key, None)
        if any(part in op.key for op in ops for part in self._key_parts):
            self._pages = None

    def finish_batch(self, rows: Mapping[str, str]) -> None:
        """Cache the rows of a committed batch, and enable the page cache again."""
        with self._lock:
            self._rows.update((key, text) for key, text in rows.items() if len(text) <= _MAX_ROW_CHARACTERS)
            while len(self._rows) > _MAX_ROWS:
                self._rows.popitem(last=False)
        if self._pages is None:
            self._pages = {}

    def forget(self) -> None:
        """Clear the cache, and disable it until the next batch."""
        with self._lock:
            self._rows.clear()
        self._pages = None
