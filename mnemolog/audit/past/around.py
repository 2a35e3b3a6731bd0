"""Binary search for the two facts in a slot on either side of a given moment.

An erased fact often has no timestamp left, only its ordinal in the slot. The ordinals of these two facts show whether
it was written before the moment, without reading the rest of the slot.
"""

from __future__ import annotations

from mnemolog.audit.fact_index import FactIndex, read_at
from mnemolog.audit.log_reader import AuditSubject, Facts
from mnemolog.audit.past.state_at import Moment
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import FactRecord

_PROBE_RECORDS = 4


async def find_around(log: Facts, index: FactIndex, tenant: str, slot: int, moment: Moment) -> list[FactRecord]:
    """Return the tenant's two indexed facts on either side of the requested moment."""
    partition = partition_of(slot, index.partitions)
    is_of_tenant = AuditSubject(tenant=tenant).wants

    async def read_first(start: int, below: int) -> FactRecord | None:
        while offsets := await index.list_slot_offsets(slot, range(start, below), _PROBE_RECORDS):
            if record := next(filter(is_of_tenant, await read_at(log, partition, offsets)), None):
                return record
            start = offsets[-1] + 1
        return None

    before = after = None
    low, high = 0, await log.end(partition)
    while low < high:
        middle = (low + high) // 2
        record = await read_first(middle, high)
        if record is not None and moment.covers(record):
            before, low = record, record.offset + 1
        else:
            after, high = record or after, middle
    return [record for record in (before, after) if record is not None]
