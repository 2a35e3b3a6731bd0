"""Find out from the views who owns a fact's data, and whether the change feed may still show it."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from itertools import chain, takewhile
from typing import NamedTuple, Self

from mnemolog.domain.aggregates.person import PersonErasing
from mnemolog.domain.erasure.owner import ErasedBelow, OwnerErased, is_visible
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.references import find_session_user
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.streams import kind_of, own_id
from mnemolog.projections.views import keys

_NAMES_ERASED_OWNER = OwnerErased | PersonErasing


class Owner(NamedTuple):
    """The owner of a fact's data. A space or session has no agent."""

    agent: str | None = None
    user: str | None = None


NOBODY = Owner()
"""Used for a visible fact that has no owner."""


class FactRows:
    """The current view rows for a batch of facts.

    If not all rows fitted, they were only read for the first `count` facts.

    An event's row is only decoded on access.
    """

    def __init__(
        self, store: Store, count: int, stored: Mapping[str, bytes | None], decoded: Mapping[str, Row | None]
    ) -> None:
        self._store = store
        self.count = count
        self._stored = stored
        self._decoded = decoded

    @classmethod
    async def read(
        cls, store: Store, partition: int, tenant: str, row_keys: Sequence[Sequence[str]], size: int
    ) -> Self:
        """Read the rows of as many facts as fit in about `size` bytes, and then the rows of their spaces.

        The first fact's rows are always read, however large. The rows need their own limit, because a small update may
        belong to a very large event.
        """
        wanted = list(dict.fromkeys(chain.from_iterable(row_keys)))
        stored = dict(zip(wanted, await store.stored_rows(partition, wanted, size), strict=False))
        if len(stored) < len(wanted):
            row_keys = list(takewhile(lambda own: stored.keys() >= set(own), row_keys)) or row_keys[:1]
            if not stored.keys() >= set(row_keys[0]):
                return await cls.read(store, partition, tenant, row_keys, sys.maxsize)

        # Decode each fact's first row now, and only once. For an event, the first row is its session's, which many
        # events share.
        first_keys = {own[0] for own in row_keys if own}
        decoded: dict[str, Row | None] = {key: store.decode(row, key) for key in first_keys if (row := stored[key])}
        space_keys = sorted({keys.space(tenant, row["space"]) for row in decoded.values() if row and "space" in row})
        decoded.update(zip(space_keys, await store.rows(partition, space_keys), strict=True))
        return cls(store, len(row_keys), stored, decoded)

    def has(self, key: str) -> bool:
        """Return whether a row exists."""
        return self._stored.get(key) is not None

    def get(self, key: str) -> Row | None:
        """Return a row's fields, or None if it does not exist."""
        if key in self._decoded:
            return self._decoded[key]
        return None if (stored := self._stored.get(key)) is None else self._store.decode(stored, key)


def list_row_keys(tenant: str, headers: Mapping[str, str]) -> Sequence[str]:
    """Return the row keys needed to decide whether a fact's content is visible, given its record's headers."""
    stream = headers["stream"]
    kind = kind_of(stream)
    # This is "7" for the subject "event/7", the id for "message/<id>", and "" for any other subject.
    entry = headers["ce_subject"].partition("/")[2]

    if headers["ce_type"].endswith("-deleted.v1"):
        return (keys.hidden_key(tenant, "event" if entry else kind, own_id(stream), entry),)
    match kind:
        case "group":
            return (keys.message(tenant, entry),)
        case "session" if entry:
            return stream, keys.event(tenant, own_id(stream), int(entry))
        case "memory" | "session" | "space" | "person":
            return (stream,)
        case _:
            return ()


def find_owner(fact: Fact, own_rows: Sequence[Row | None], rows: FactRows, erased_below: ErasedBelow) -> Owner | None:
    """Return the owner of a fact's data, `NOBODY` if it has no owner, or None if the content must be hidden."""
    if isinstance(fact.payload, Erased):
        return NOBODY
    for row in own_rows:
        if row is None or "deleted" in row:
            return None
    if isinstance(fact.payload, _NAMES_ERASED_OWNER):
        return None
    if not own_rows or fact.payload.TYPE.endswith("-deleted.v1"):
        return NOBODY
    return _find_row_owner(fact.tenant, own_rows[0] or {}, rows, erased_below)


def _find_row_owner(tenant: str, row: Row, rows: FactRows, erased_below: ErasedBelow) -> Owner | None:
    """Return the owner of a row, or None if the row, or its space, is hidden."""
    if "id" not in row:
        return None
    if "invoker" in row:  # a memory or a message
        return Owner(row["agent"], row["invoker"]) if is_visible(row, erased_below) else None
    if "space" in row:  # a session
        space = rows.get(keys.space(tenant, row["space"])) or {}
        return Owner(None, find_session_user(row["participants"][0], space["user"])) if "id" in space else None
    return Owner(None, row["user"])  # a space or a hold
