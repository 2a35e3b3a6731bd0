"""Copy legal holds to the partitions that a repartition has added.

Each sequencer only enforces the holds in its own partition. The copies are the first commands in the new topics, so
they are decided before any deletion regardless of startup order.
"""

from __future__ import annotations

import secrets
from collections import defaultdict

from mnemolog.audit.log_reader import pages
from mnemolog.domain.aggregates.person import HoldOf, HoldPerson, PersonHeld, PersonIn, list_hold_slots
from mnemolog.domain.codec import Encode, Envelope, decode_fact, encode_command
from mnemolog.domain.idempotency import RETENTION_ACTOR
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.ids import command_id, partition_of


async def queue_hold_copies(log: Log, partitions: int, encode: Encode = encode_command) -> int:
    """Append a command for each hold that is missing from a partition, and return the number of users on hold.

    The commands are idempotent, so this may be repeated. Raises Unavailable.
    """
    held_slots = defaultdict(set)
    holds = {}
    for partition in range(partitions):
        async for page in pages(log, partition):
            for record in page:
                if record.headers.get("ce_type") != PersonHeld.TYPE:
                    continue
                fact = decode_fact(record)
                if isinstance(hold := fact.payload, PersonHeld):
                    held_slots[fact.tenant, hold.user].add(fact.slot)
                    holds[fact.tenant, hold.user] = fact.stream, hold.reason

    commands = defaultdict(list)
    for (tenant, user), (stream, reason) in holds.items():
        for slot in set(list_hold_slots(tenant, partitions)) - held_slots[tenant, user]:
            command = HoldPerson(target=PersonIn(user=user, slot=slot), parts=(HoldOf(reason=reason),))
            identifier = command_id(tenant, RETENTION_ACTOR, f"{stream} in {slot}")
            envelope = Envelope(identifier, tenant, RETENTION_ACTOR, slot, secrets.token_bytes(32), command)
            commands[partition_of(slot, partitions)].append(encode(envelope))

    for partition, records in commands.items():
        await log.append(partition, records)
    return len(holds)
