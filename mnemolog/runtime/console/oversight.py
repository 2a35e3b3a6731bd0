"""Implements the port `Oversight`, on the log and the views.

1. While a person's data is being hidden, the views contain a note about the erasure. Its last fact stays in the log. It
   names the ids of what was erased, but not the person, so the remaining rows can be counted.
2. What is left in files is only known for all tenants together, so places are named without amounts.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence

from mnemolog.audit.fact_index import read_at
from mnemolog.audit.service import OpenFacts
from mnemolog.domain.aggregates.access import Right, client_rights, token_rights
from mnemolog.domain.aggregates.person import PersonErased
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.audit import NotAsked
from mnemolog.domain.ports.oversight import ErasuresPage
from mnemolog.domain.ports.retention import Category
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.ports.usage import LastUse, last_uses
from mnemolog.domain.values.ids import parse_id, partition_of, slot_in
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.times import DAY, SECOND, to_text
from mnemolog.projections.owned import Source, merge_pages
from mnemolog.projections.people import Note, StorePeople
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.retention_index import StoreDue
from mnemolog.projections.views import keys
from mnemolog.runtime.console.receipts import ErasureReceipts
from mnemolog.runtime.retention.remains import NotPurged
from mnemolog.runtime.settings.nightly import Nightly
from mnemolog.runtime.settings.settings import Settings

_CURSOR = re.compile(r"([0-9]{1,18})\.([0-9a-f-]{36})")
_LATE = 60 * SECOND
"""The files of a place are marked as not clean within this time after an erasure."""
_TOPICS = 7 * DAY + 6 * 3_600 * SECOND
"""How long Kafka's topics may contain erased data, with the settings of `mnemolog topics create`."""
_AT_ONCE = 500

Places = Callable[[], Awaitable[Sequence[NotPurged]]]
"""Returns the places that may still contain erased data, besides log and views."""
Uses = Callable[[], Awaitable[Sequence[LastUse]]]


class StoreOversight:
    """The port `Oversight` for a deployment."""

    def __init__(  # noqa: PLR0913, PLR0917 -- everything that it tells of
        self,
        settings: Settings,
        opened: OpenFacts,
        store: Store,
        places: Places,
        uses: Uses,
        receipts: ErasureReceipts,
        clock: Callable[[], int],
        partitions: int = 1,
    ) -> None:
        """`opened` opens the log, `store` has the views, and `places` returns which files may contain erased data.

        `uses` returns when credentials were last used, `receipts` makes the proofs of erasures.
        """
        self._settings, self._opened, self._store, self._places = settings, opened, store, places
        self._uses, self._receipts = uses, receipts
        self._clock, self._partitions = clock, partitions
        self._queries, self._due = StoreQueries(store, partitions), StoreDue(store, partitions)
        self._people = StorePeople(store, partitions)

    async def waiting(self, tenant: str) -> Sequence[Json]:
        """Return the number and age of what is hidden but not erased, by kind."""
        found: dict[str, list[int]] = {}
        for one in await self._due.hidden_of(tenant):
            found.setdefault(one.kind, []).append(one.since)
        grace = self._settings.rules().grace * SECOND
        return [
            {
                "kind": kind,
                "count": len(since),
                "since": to_text(min(since)),
                # what the erasure of an owner has hidden is erased at once, the rest after its grace period
                "ends": to_text(min(since) + (0 if kind in {"owner", "memory"} else grace)),
            }
            for kind, since in sorted(found.items())
        ]

    async def erasures(self, tenant: str, before: str | None, limit: int) -> ErasuresPage:
        """Return the erasures in progress, then the finished ones, newest first."""
        notes = [] if before is not None else await self._people.notes(tenant)
        begun = [_begun(note) for note in reversed(notes) if note.what == "erasure"]
        sources = [Source(partition, keys.index("erasures", tenant)) for partition in range(self._partitions)]
        after = None if before is None else _parse_cursor(tenant, before)
        page = await merge_pages(self._store, sources, limit=limit + 1, after=after, newest_first=True)
        rows = [row for _, _, row in page[:limit]]
        following = f"{rows[-1]['time']}.{rows[-1]['id']}" if len(page) > limit else None
        return ErasuresPage([*begun, *map(_describe_finished, rows)], following)

    async def erasure(self, tenant: str, identifier: str) -> Json | None:
        """Return an erasure and what is left of it: rows first, then files."""
        known = parse_id(identifier)
        if known is None:
            return None
        partition = partition_of(slot_in(known), self._partitions)
        named = [keys.person(tenant, known), keys.owner(tenant, known), keys.erasure(tenant, known)]
        person, owner, ended = await self._store.rows(partition, named)
        if person is not None and person["what"] == "erasure":
            note = next((one for one in await self._people.notes(tenant, person["user"]) if one.id == known), None)
            return None if note is None else _begun(note)
        if owner is not None:
            return {"id": known, "kind": "owner", "time": None, "actor": None, "things": None, "state": "taking"}
        if ended is None:
            return None
        left = await self._left(await self._read_things(partition, ended))
        places = [] if left else await self._files(ended["time"])
        state = "taking" if left else "overwriting" if places else "gone"
        return _describe_finished(ended) | {"left": left, "places": places, "state": state}

    async def receipt(self, tenant: str, identifier: str) -> Json | None:
        """Return the signed receipt of an erasure, or of a memory or another thing that was erased."""
        known = parse_id(identifier)
        return None if known is None else await self._receipts.receipt(tenant, known)

    async def principals(self, tenant: str) -> Sequence[Json]:
        """Return the tenant's clients and tokens, with their last use."""
        used = last_uses(await self._uses())
        clients = await self._queries.all_clients(tenant)
        tokens = await self._queries.all_tokens(tenant)
        found: list[tuple[str, int, str | None, frozenset[Right]]] = []
        for client in clients:
            rights = client_rights(client["roles"], admin=client["admin"])
            found.append((f"client/{client['id']}", client["created"], None, rights))
        for token in tokens:
            rights = token_rights(token["user"] or token.get("user_sha256"), token["roles"])
            found.append((f"token/{token['id']}", token["created"], token["user"], rights))
        return [
            {
                "actor": actor,
                "user": user,
                "rights": sorted(rights),
                "created": to_text(created),
                "lastUsed": to_text(used[tenant, actor]) if (tenant, actor) in used else None,
            }
            for actor, created, user, rights in sorted(found, key=lambda one: one[0])
        ]

    async def sweep(self, tenant: str) -> Json:
        """Return the time of the next sweep, and what it will delete."""
        at = Nightly(self._settings.retention_at, self._settings.retention_zone).last(self._clock() + DAY)
        policy, counts = await self._queries.policy(tenant), dict[str, int]()
        kept: tuple[tuple[Category, int | None], ...] = (
            ("memories", policy["memory_days"]),
            ("messages", policy["message_days"]),
        )
        for what, days in kept:
            counts[what] = 0 if days is None else await self._due.older(tenant, what, max(0, at - days * DAY))
        return {"at": to_text(at), **counts}

    # ---- inside ------------------------------------------------------------------------------------------------------

    async def _read_things(self, partition: int, erasure: Row) -> Sequence[str]:
        """Return the keys of the rows that went with an erasure, from its last fact."""
        if not erasure["things"]:
            return ()
        async with self._opened() as log:
            records = await read_at(log, partition, [erasure["offset"]])
        payloads = [decode_fact(record, linked=False).payload for record in records]
        return [key for payload in payloads if isinstance(payload, PersonErased) for key in payload.things]

    async def _left(self, things: Sequence[str]) -> int:
        """Return how many of these rows still exist."""
        by_partition: dict[int, list[str]] = {}
        for key in things:
            known = parse_id(key.partition("/event/")[0].rpartition("/")[2])
            if known is not None:
                by_partition.setdefault(partition_of(slot_in(known), self._partitions), []).append(key)
        left = 0
        for partition, named in by_partition.items():
            for start in range(0, len(named), _AT_ONCE):
                rows = await self._store.rows(partition, named[start : start + _AT_ONCE])
                left += sum(row is not None for row in rows)
        return left

    async def _files(self, ended: int) -> Sequence[str]:
        """Return the places whose files may still contain what was erased at this time."""
        found = [one.place for one in await self._places() if one.amount and (one.since or 0) <= ended + _LATE]
        kafka = self._settings.runtime == "kafka" and self._clock() < ended + _TOPICS
        return [*found, *(["Kafka's topics"] if kafka else [])]


def _parse_cursor(tenant: str, cursor: str) -> tuple[int, str]:
    if (found := _CURSOR.fullmatch(cursor)) is None:
        message = "a cursor must be one that an earlier answer named"
        raise NotAsked(message)
    return int(found[1]), keys.erasure(tenant, found[2])


def _describe_finished(row: Row) -> Json:
    fields = {name: row[name] for name in ("id", "kind", "actor", "things")}
    return {**fields, "time": to_text(row["time"]), "state": "erased"}


def _begun(note: Note) -> Json:
    told = {"id": note.id, "kind": "person", "time": to_text(note.created), "actor": note.actor}
    return {**told, "things": len(note.things), "state": "hiding"}
