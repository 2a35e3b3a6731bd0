"""Erasure reports for auditors. Open erasures are read from the views, and closed ones are checked for leftovers.

The `state` of an erasure is one of these:

- "hiding": a user's erasure is still open.
- "taking": an owner's erasure is still open, or rows are left after an erasure was closed.
- "overwriting": no rows are left, but files still contain erased data or could not be checked.
- "gone": nothing is left.
- "erased": the erasure is closed, but was not checked. Listings use this state.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Any

from mnemolog.domain.aggregates.person import count_records
from mnemolog.domain.ports.audit import InvalidQuestion, Receipts
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.values.ids import parse_id, partition_of, slot_in
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.streams import stream
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.projections.merging import Source, merge_partitions
from mnemolog.projections.people import HoldOrErasure
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.projections.views import keys
from mnemolog.service.audit.models import ErasureProgress, ReceiptQuery, Waiting
from mnemolog.service.erasure.person import ErasablePeople

_CURSOR = re.compile(r"([0-9]{1,18})\.([0-9a-f-]{36})")  # `<timestamp in µs>.<id of an erasure>`


class ErasureRecords:
    """Reports on the erasures of users, and of one agent's data about a user. The reports contain no user names."""

    def __init__(self, store: Store, partitions: int, people: ErasablePeople, receipts: Receipts) -> None:
        self._store = store
        self._partitions = partitions
        self._people = people
        self._receipts = receipts

    async def count_hidden(self, tenant: str, rules: Rules) -> list[Waiting]:
        """Return the count and age of soft-deleted entities that await erasure, by kind."""
        times: dict[str, list[int]] = defaultdict(list)
        for hidden in await StoreRetentionIndex(self._store, self._partitions).hidden_of(tenant):
            times[hidden.kind].append(hidden.since)
        return [
            Waiting(
                kind=kind,
                count=len(since),
                since=to_text(min(since)),
                # Owners and memories are erased at once, the rest after the grace period.
                ends=to_text(min(since) + (0 if kind in {"owner", "memory"} else rules.grace * SECOND)),
            )
            for kind, since in sorted(times.items())
        ]

    async def read_page(self, tenant: str, before: str | None, limit: int) -> tuple[list[ErasureProgress], str | None]:
        """Return a page of erasures and the next cursor. Open erasures come first, then closed ones, newest first."""
        # Only the first page has the open erasures, and they do not count towards `limit`.
        open_rows = [] if before is not None else await self._people.views.list_holds_and_erasures(tenant)
        open_erasures = [_describe_open(row) for row in reversed(open_rows) if row.what == "erasure"]

        sources = [Source(partition, keys.index("erasures", tenant)) for partition in range(self._partitions)]
        after = None if before is None else _parse_cursor(tenant, before)
        page = await merge_partitions(self._store, sources, limit=limit + 1, after=after, newest_first=True)
        rows = [row for _, _, row in page[:limit]]
        next_cursor = f"{rows[-1]['time']}.{rows[-1]['id']}" if len(page) > limit else None
        return [*open_erasures, *map(_describe_closed, rows)], next_cursor

    async def read_progress(self, tenant: str, identifier: str) -> ErasureProgress | None:
        """Return an erasure's progress and any data left in rows or files, or None if the id is unknown."""
        erasure_id = parse_id(identifier)
        if erasure_id is None:
            return None

        # The id may belong to a user's open erasure, an owner's open erasure, or a closed one.
        partition = partition_of(slot_in(erasure_id), self._partitions)
        row_keys = [keys.person(tenant, erasure_id), keys.owner(tenant, erasure_id), keys.erasure(tenant, erasure_id)]
        person_row, owner_row, closed_row = await self._store.rows(partition, row_keys)
        if person_row is not None and person_row["what"] == "erasure":
            for row in await self._people.views.list_holds_and_erasures(tenant, person_row["user"]):
                if row.id == erasure_id:
                    return _describe_open(row, reason=await self._people.explain_delay(row))
            # Retry, since the erasure finished between the two reads.
            return await self.read_progress(tenant, erasure_id)
        if owner_row is not None:
            return ErasureProgress(id=erasure_id, kind="owner", time=None, actor=None, things=None, state="taking")
        if closed_row is None:
            return None

        remaining_rows, remains, unseen = await self._receipts.find_remains(tenant, erasure_id)
        places = [*(remain["place"] for remain in remains), *unseen]
        if remaining_rows:
            state = "taking"
        elif places:
            state = "overwriting"
        else:
            state = "gone"
        return _describe_closed(closed_row, left=remaining_rows, places=places, remains=remains, state=state)

    async def sign_receipt(self, tenant: str, query: ReceiptQuery) -> Json | None:
        """Return the signed receipt for an erasure or entity id, or None if nothing with this id was erased."""
        erasure_id = parse_id(query.id)
        if erasure_id is None:
            return None
        name = stream(tenant, "group", erasure_id) if query.conversation else erasure_id
        return await self._receipts.receipt(tenant, name, query.event)


def _parse_cursor(tenant: str, cursor: str) -> tuple[int, str]:
    if (match := _CURSOR.fullmatch(cursor)) is None:
        message = "a cursor must come from an earlier response"
        raise InvalidQuestion(message)
    return int(match[1]), keys.erasure(tenant, match[2])


def _describe_closed(row: Row, state: str = "erased", **details: Any) -> ErasureProgress:
    fields = {name: row[name] for name in ("id", "kind", "actor", "things")}
    return ErasureProgress(**fields, time=to_text(row["time"]), state=state, **details)


def _describe_open(row: HoldOrErasure, **details: Any) -> ErasureProgress:
    time = to_text(row.created)
    things = count_records(row.things, (row.extent or {}).get("counts", {}))
    return ErasureProgress(
        id=row.id, kind="person", time=time, actor=row.actor, things=things, state="hiding", **details
    )
