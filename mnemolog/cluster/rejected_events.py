"""Find out whether the inbox still has rejected events of a user, which `topics dead-letters --events` would export."""

from __future__ import annotations

import sys
from contextlib import aclosing

from mnemolog.domain.events.tracing import PersonErasure, trace_event
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import DEAD_LETTERS, INBOX
from mnemolog.workers.inbox.senders import Letter, read_rejected
from mnemolog.workers.log.erasure_scan import ErasureScan
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.log.kafka.records import decode_dead_letter
from mnemolog.workers.log.kafka.tail import tail_topic
from mnemolog.workers.log.kafka.topics import fetch_topics


async def has_rejected_events(kafka: Cluster, tenant: str, user: str) -> bool | None:
    """Return whether a user has rejected events that no erasure covers, or None if the topics cannot be read.

    A gateway's ACLs usually allow it to read neither the dead letters nor the inbox.
    """
    erasure = PersonErasure(tenant, sys.maxsize, user)
    log = KafkaLog(kafka)
    try:
        if not await fetch_topics(kafka, [DEAD_LETTERS]):
            return None
        traces = [
            trace
            async for _, record in read_rejected(kafka, INBOX, await _read_letters(kafka))
            if record.value and (trace := trace_event(record)).sender.tenant == tenant and erasure.covers(trace)
        ]
        earlier = await ErasureScan(log, kafka.partitions).find(traces)
    except Unavailable:
        return None
    finally:
        await log.close()
    return not all(any(one.covers(trace) for one in earlier) for trace in traces)


async def _read_letters(kafka: Cluster) -> list[Letter]:
    letters: list[Letter] = []
    async with aclosing(tail_topic(kafka, DEAD_LETTERS, None)) as pages:
        while (records := await anext(pages)) is not None:
            letters += [Letter(one.key, record.timestamp) for record in records if (one := decode_dead_letter(record))]
    return letters
