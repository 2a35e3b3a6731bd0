"""Say which Kafka brokers each role needs, and probe them together with the role's stores."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, nullcontext

from aiokafka.client import CoordinationType

from mnemolog.domain.values.topics import COMMANDS, DEAD_LETTERS, FACTS, INBOX, OUTCOMES
from mnemolog.workers.hosting.assignment import Probe
from mnemolog.workers.inbox.offsets import GROUP
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.probe import BrokerProbe, Coordinator, Needs


def list_needs(kafka: Cluster, role: str) -> Needs:
    """Return the brokers that a role needs. Its own group's coordinator is left out, since the group notices that."""
    commands, facts, outcomes, dead_letters = map(kafka.topic, (COMMANDS, FACTS, OUTCOMES, DEAD_LETTERS))
    match role:
        case "sequencer":
            return Needs(
                commands,
                parallel_topics=(facts, outcomes, dead_letters),
                name_coordinator=lambda partition: Coordinator(kafka.transactional_id(partition)),
            )
        case "router":
            offsets = Coordinator(kafka.group(GROUP), CoordinationType.GROUP)
            return Needs(
                kafka.topic(INBOX), whole_topics=(commands, facts, dead_letters), name_coordinator=lambda _: offsets
            )
        case "extraction":
            return Needs(commands, parallel_topics=(outcomes,))
        case _:
            return Needs(facts)


@asynccontextmanager
async def open_probes(
    kafka: Cluster, role: str, store_probe: AbstractAsyncContextManager[Probe] | None = None
) -> AsyncIterator[Probe]:
    """Provide a probe of a role's brokers, and of its stores if it has any."""
    brokers = BrokerProbe(kafka, list_needs(kafka, role))
    async with aclosing(brokers), store_probe or nullcontext() as probe_store:

        async def probe() -> Mapping[int, str]:
            if probe_store is None:
                return await brokers.probe()
            in_kafka, in_store = await asyncio.gather(brokers.probe(), probe_store())
            return {**in_kafka, **in_store}

        yield probe
