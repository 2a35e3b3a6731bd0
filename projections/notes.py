"""Find bookkeeping notes (`domain/chat/bookkeeping.py`) so that message counts and lists can exclude them.

Notes appear in all message indexes, so they are exported and erased like messages. They also have their own per-owner
indexes, so they can be counted without reading rows.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from mnemolog.domain.chat.bookkeeping import HIDDEN_CONVERSATIONS, NOTE_MARKS
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.storage import Store
from mnemolog.domain.values import condition_parser
from mnemolog.projections.merging import Source, gather
from mnemolog.projections.stores.matching import build_matches
from mnemolog.projections.views import keys

IS_NO_NOTE = build_matches(condition_parser.parse(dict.fromkeys(NOTE_MARKS)))
"""A filter that excludes notes from a page."""


class NoteIndex(NamedTuple):
    """An index of one owner's notes, and its size."""

    source: Source
    size: int


async def find_note_indexes(
    store: Store, partitions: Sequence[int], tenant: str, invoker: str | None, *, limit: int | None = None
) -> list[NoteIndex]:
    """Return the note indexes of one user or of all users. `limit` applies per partition and kind of note."""
    person = [] if invoker is None else [invoker]
    prefixes = [keys.prefix("messages", tenant, "group", name, *person) for name in HIDDEN_CONVERSATIONS]
    prefixes.append(keys.prefix("notes", tenant, *person))
    places = [(partition, prefix) for partition in partitions for prefix in prefixes]
    pages = await gather(store.names(partition, prefix, limit=limit) for partition, prefix in places)

    indexes = []
    for (partition, _), names in zip(places, pages, strict=True):
        for name, size in names:
            user, agent = canonical_json.reread(name)[-2:]
            indexes.append(NoteIndex(Source(partition, name, owner=(agent, user)), size))
    return indexes
