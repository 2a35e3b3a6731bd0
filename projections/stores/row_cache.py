"""Cache the most frequent reads in memory: rows that were just written, and credentials.

Only for a store whose tables one process alone writes, through one connection.

1. A write is answered with its row, so that row is read just after the commit.
2. Every request asks for a credential's row. These rows change seldom; while a batch changes any of them, and until it
   is committed and known here, the table itself is asked. So nothing is answered that a finished commit has taken away.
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
"""How many rows are kept, and how many characters one may have."""
_MAX_PAGES = 10_000


class RowCache:
    """Any thread may read. The writer calls `begin_batch` before each commit and `finish_batch` after it."""

    def __init__(self, kinds: Sequence[str] = ()) -> None:
        """Take the kinds of rows whose indexes are read all the time."""
        self._key_parts = tuple(f"/{kind}/" for kind in kinds)
        self._index_prefixes = tuple(f'["{kind}",' for kind in kinds)
        self._lock = threading.Lock()
        self._rows = OrderedDict[str, str]()
        self._pages: dict[object, Page] | None = {}

    def rows(self, keys: Sequence[str]) -> Sequence[Row | None]:
        """Return all of these rows as the last batch has left them; nothing if one is not known."""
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
        """Forget what a batch is about to change."""
        with self._lock:
            for op in ops:
                self._rows.pop(op.key, None)
        if any(part in op.key for op in ops for part in self._key_parts):
            self._pages = None

    def finish_batch(self, rows: Mapping[str, str]) -> None:
        """Take the rows of a batch that is committed."""
        with self._lock:
            self._rows.update((key, text) for key, text in rows.items() if len(text) <= _MAX_ROW_CHARACTERS)
            while len(self._rows) > _MAX_ROWS:
                self._rows.popitem(last=False)
        if self._pages is None:
            self._pages = {}

    def forget(self) -> None:
        """Forget everything, until the next batch."""
        with self._lock:
            self._rows.clear()
        self._pages = None
