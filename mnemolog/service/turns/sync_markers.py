"""Read and write the sync markers for a history that a client keeps.

A *place* is an index in that history. `domain/chat/refs.py` explains refs and sync markers.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from mnemolog.domain.chat.refs import SYNC_MARKERS, SyncMarker, hash_ref, list_expirable_ids, parse_sync_markers
from mnemolog.domain.ports.queries import Filter, MessageRow
from mnemolog.projections.merging import gather
from mnemolog.projections.provenance import ROWS_PER_REF
from mnemolog.projections.stores.matching import read_metadata
from mnemolog.service.context import Context
from mnemolog.service.conversations.late_echoes import have_expired
from mnemolog.service.conversations.writing import store_sync_markers
from mnemolog.service.paging import ROWS_AT_ONCE
from mnemolog.service.ports import Ports


class HistoryMarkers:
    """The markers for the refs of one history, cached for the duration of a request."""

    def __init__(self, ports: Ports, ctx: Context, chat: Filter, refs: Sequence[str | None]) -> None:
        self._ports = ports
        self._ctx = ctx
        self._chat = chat
        self._refs = refs
        self._markers: dict[int, list[SyncMarker]] = {}
        """The markers of the places that were looked up, newest first."""
        self._notes: dict[str, dict[str, list[SyncMarker]]] = {}
        """The parsed notes by id, because up to 100 places share one note."""
        self.expired_ids: set[str] = set()
        """The ids of the messages that are known to have expired."""

    def make_digest(self, place: int) -> str:
        """Return the hash that identifies the ref at a place."""
        return hash_ref(self._chat.group or "", self._refs[place] or "")

    def has_marker(self, place: int) -> bool:
        """Return whether `look_up` has found a marker for a place."""
        return bool(self._markers.get(place))

    def list_expirable_ids(self, place: int) -> list[str]:
        """Return the ids that must all have expired for the message at a place to count as expired."""
        return list_expirable_ids(self._markers.get(place, ()))

    async def have_expired(self, ids: Collection[str]) -> bool:
        """Return whether all these messages have expired, here or before an import. If so, remember their ids."""
        unchecked_ids = set(ids) - self.expired_ids
        if unchecked_ids and not await have_expired(self._ports, self._ctx, unchecked_ids):
            return False
        self.expired_ids |= unchecked_ids
        return True

    async def find_rows(self, refs: Sequence[str]) -> list[Sequence[MessageRow]]:
        """For each ref, return the messages with that ref and the notes with its markers, newest first."""
        found: list[Sequence[MessageRow]] = []
        for start in range(0, len(refs), ROWS_AT_ONCE):
            digests = [hash_ref(self._chat.group or "", ref) for ref in refs[start : start + ROWS_AT_ONCE]]
            found += await gather(
                self._ports.provenance.find_by_ref_digest(self._ctx.tenant, self._chat, digest) for digest in digests
            )
        return found

    async def look_up(self, places: Sequence[int]) -> list[MessageRow]:
        """Load the markers for these places, and return the stored messages that have their refs."""
        found = await self.find_rows([self._refs[place] or "" for place in places])
        for place, rows in zip(places, found, strict=True):
            digest = self.make_digest(place)
            notes = [row for row in rows if row["group"] == SYNC_MARKERS]
            self._markers[place] = [marker for note in notes for marker in self._parse(note).get(digest, ())]
            self.expired_ids.update(
                marker.message_id for marker in self._markers[place] if marker.expired and marker.message_id
            )
            # The results were cut off, so add an unknown marker in case we missed an erased version.
            if notes and len(rows) == ROWS_PER_REF:
                self._markers[place].append(SyncMarker(digest))
        return [row for rows in found for row in rows if row["group"] == self._chat.group]

    async def store_missing(self, wanted: Mapping[int, SyncMarker]) -> None:
        """Store the wanted markers, skipping those that are already recorded."""
        # The owner's newest notes usually belong to this conversation, so reading them avoids most of the look-ups.
        newest = replace(self._chat, group=SYNC_MARKERS, newest_first=True)
        recent: dict[str, list[SyncMarker]] = {}
        for note in await self._ports.queries.messages(self._ctx.tenant, newest, 0, len(wanted)):
            for digest, markers in self._parse(note).items():
                recent.setdefault(digest, []).extend(markers)

        places = [place for place, new in wanted.items() if not _is_recorded(new, recent.get(new.digest, ()))]
        await self.look_up(places)
        missing = [wanted[place] for place in places if not _is_recorded(wanted[place], self._markers[place])]
        await store_sync_markers(self._ports, self._ctx, self._chat, missing)

    def _parse(self, note: MessageRow) -> dict[str, list[SyncMarker]]:
        if note["id"] not in self._notes:
            self._notes[note["id"]] = parse_sync_markers(read_metadata(note) or {})
        return self._notes[note["id"]]


def _is_recorded(new: SyncMarker, stored: Iterable[SyncMarker]) -> bool:
    """Return whether a marker would add nothing to the stored markers of its ref, which are listed newest first."""
    for marker in stored:
        if marker.message_id is None or new.message_id is None:
            return True
        if marker.message_id == new.message_id:
            return marker.withdrawn == new.withdrawn
    return False
