"""Implements the port `Oversight`. An open erasure has a note in the views; a closed one is inspected."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence

from mnemolog.domain.aggregates.access import Right, client_rights, token_rights
from mnemolog.domain.ports.audit import InvalidQuestion
from mnemolog.domain.ports.oversight import ErasuresPage
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.ports.usage import LastUse, last_uses
from mnemolog.domain.values.ids import parse_id, partition_of, slot_in
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.projections.owned import Source, merge_pages
from mnemolog.projections.people import Note
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.retention_index import StoreDue
from mnemolog.projections.views import keys
from mnemolog.runtime.console.receipts import ErasureReceipts
from mnemolog.runtime.settings.settings import Settings
from mnemolog.service.person_erasure import ErasablePeople

_CURSOR = re.compile(r"([0-9]{1,18})\.([0-9a-f-]{36})")
Uses = Callable[[], Awaitable[Sequence[LastUse]]]


class StoreOversight:
    """The port `Oversight` for a deployment."""

    def __init__(
        self,
        settings: Settings,
        store: Store,
        erasures: ErasablePeople,
        uses: Uses,
        receipts: ErasureReceipts,
        clock: Callable[[], int],
        partitions: int = 1,
    ) -> None:
        """`uses` returns when credentials were last used, `receipts` makes the proofs of erasures."""
        self._settings, self._store, self._erasures = settings, store, erasures
        self._uses, self._receipts = uses, receipts
        self._clock, self._partitions = clock, partitions
        self._queries, self._due = StoreQueries(store, partitions), StoreDue(store, partitions)
        self._people = erasures.views

    async def count_hidden(self, tenant: str) -> Sequence[Json]:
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
        begun = [_describe_open_erasure(note) for note in reversed(notes) if note.what == "erasure"]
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
            if note is None:
                return await self.erasure(tenant, known)
            return _describe_open_erasure(note) | {"reason": await self._erasures.explain_delay(note)}
        if owner is not None:
            return {"id": known, "kind": "owner", "time": None, "actor": None, "things": None, "state": "taking"}
        if ended is None:
            return None
        found = await self._receipts.inspect(tenant, known)
        left, remains = next(one.amount for one in found.remains if one.place == "views"), found.explain()
        places = [*(one["place"] for one in remains), *found.unseen]
        state = "taking" if left else "overwriting" if places else "gone"
        return _describe_finished(ended) | {"left": left, "places": places, "remains": remains, "state": state}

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


def _parse_cursor(tenant: str, cursor: str) -> tuple[int, str]:
    if (found := _CURSOR.fullmatch(cursor)) is None:
        message = "a cursor must be one that an earlier answer named"
        raise InvalidQuestion(message)
    return int(found[1]), keys.erasure(tenant, found[2])


def _describe_finished(row: Row) -> Json:
    fields = {name: row[name] for name in ("id", "kind", "actor", "things")}
    return {**fields, "time": to_text(row["time"]), "state": "erased"}


def _describe_open_erasure(note: Note) -> Json:
    told = {"id": note.id, "kind": "person", "time": to_text(note.created), "actor": note.actor}
    return {**told, "things": len(note.things), "state": "hiding"}
