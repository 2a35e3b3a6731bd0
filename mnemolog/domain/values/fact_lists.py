"""Secondary indexes that list a partition's fact offsets by stream, slot, writer and tenant.

1. Projectors store the lists next to the views, so that an audit query need not scan a whole partition.
2. List names contain only ids, actors and tenants, so erasure can ignore them. Erased facts stay listed, because a
   receipt must check whether the log still contains them.
3. A list may therefore have more offsets than a list rebuilt from the compacted log, but never fewer.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import groupby

from mnemolog.domain.values.ids import parse_id, slot_in, slot_of
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord, is_erasure
from mnemolog.domain.values.streams import SINGLETONS, kind_of, own_id, tenant_of
from mnemolog.domain.values.view_ops import Append


def of_stream(tenant: str, identifier: str) -> str:
    """Return the list name for a stream's facts and tombstones. `identifier` is the stream's id."""
    return f"stream/{tenant}/{identifier}"


def of_slot(slot: int) -> str:
    """Return the list name for a slot's facts and tombstones, across all tenants."""
    return f"slot/{slot}"


def of_tenant(tenant: str) -> str:
    """Return the list name for a tenant's facts and tombstones."""
    return f"tenant/{tenant}"


def of_writer(tenant: str, actor: str) -> str:
    """Return the list name for an actor's facts about user data."""
    return f"writer/{tenant}/{actor}"


def of_parents(tenant: str, slot: int) -> str:
    """Return the name of the list of owner and space erasures in a slot. These facts can hide other streams."""
    return f"parents/{tenant}/{slot}"


def locate(records: Iterable[FactRecord]) -> list[Append]:
    """Return the `Append` operations that add these records' offsets to their lists."""
    offsets: dict[str, list[int]] = defaultdict(list)
    for origin, run in groupby((record for record in records if record.key != CONTROL_KEY), _find_origin):
        run_offsets = [record.offset for record in run]
        for name in _name_lists(*origin):
            offsets[name] += run_offsets
    return [Append(name, list_offsets) for name, list_offsets in offsets.items()]


def _find_origin(record: FactRecord) -> tuple[str, ...]:
    """Return a record's stream, slot, actor and type, which are the arguments of `_name_lists`.

    Consecutive facts often have the same values.

    For a tombstone, only the stream is returned, because it has no headers.
    """
    stream, headers = record.key.rpartition("@")[0], record.headers
    return (stream,) if record.value is None else (stream, headers["slot"], headers["actor"], headers["ce_type"])


def _name_lists(stream: str, slot: str | None = None, actor: str = "", fact_type: str = "") -> Iterator[str]:
    tenant = tenant_of(stream)
    identifier = own_id(stream)
    yield of_stream(tenant, identifier)
    yield of_tenant(tenant)

    if slot is None:
        yield of_slot(slot_in(identifier) if parse_id(identifier) else slot_of(tenant))
        return

    kind = kind_of(stream)
    yield of_slot(int(slot))
    if kind not in SINGLETONS:
        yield of_writer(tenant, actor)
    if kind == "owner" or (kind == "space" and is_erasure(fact_type)):
        yield of_parents(tenant, int(slot))
