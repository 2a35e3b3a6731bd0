"""Find the partitions for which this process cannot reach a broker, so that it can leave them to a peer that can.

Only the brokers that a role needs are probed: the leaders of its partitions, and its coordinators. A broker that is
down for everybody soon stops being either.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from aiokafka import TopicPartition
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.client import CoordinationType
from aiokafka.cluster import ClusterMetadata
from aiokafka.errors import KafkaError
from aiokafka.protocol.coordination import FindCoordinatorRequest

from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka.internals.client import Client, get_client, list_brokers

_QUIET_SECONDS = 6.0
"""A broker is probed if it has answered no request of this process for this long.

Peers must notice a shared failure before any of them rebalances, so this has to stay well below that delay.
"""
_NEEDS_SECONDS = 60.0
"""How long the leaders and coordinators are remembered while all brokers respond."""


class Coordinator(NamedTuple):
    """The coordinator of a transactional id or a consumer group."""

    key: str
    kind: int = CoordinationType.TRANSACTION


class Needs(NamedTuple):
    """The brokers that a role needs, described by what they lead or coordinate. Topics have their full names."""

    topic: str
    """The topic whose partitions the role shares out."""
    parallel_topics: Collection[str] = ()
    """Each partition also needs the partition of the same number in these topics."""
    whole_topics: Collection[str] = ()
    """Each partition needs all partitions of these topics."""
    name_coordinator: Callable[[int], Coordinator] | None = None


class BrokerProbe:
    """Probes the brokers that a role needs for any of its partitions, including those that it might take over."""

    def __init__(self, cluster: Cluster, needs: Needs) -> None:
        self._cluster = cluster
        self._needs = needs
        self._admin: AIOKafkaAdminClient | None = None
        self._needed: Mapping[int, set[int]] = {}
        """The brokers that each partition needs."""
        self._coordinators: dict[Coordinator, int] = {}
        self._next_update = -math.inf

    async def probe(self) -> Mapping[int, str]:
        """Return an error message for each partition that needs a broker that does not respond."""
        # A process that has lost the only broker has lost its group too, so there is nothing to find out.
        live = self._cluster.brokers
        if not live.has_several:
            return {}
        try:
            client = await self._connect()
        except KafkaError:
            return {}

        addresses = list_brokers(client.cluster)
        needed_anywhere = client.rank_brokers(set[int]().union(*self._needed.values()))
        quiet = [broker for broker in needed_anywhere if not live.has_responded(broker, _QUIET_SECONDS)]
        views = await asyncio.gather(*map(client.fetch_view, quiet))
        silent = {broker for broker, view in zip(quiet, views, strict=True) if view is None}
        # Trouble with any broker may mean that the leaders have moved, possibly to that broker.
        if time.monotonic() > self._next_update or any(live.is_silent(b) or live.is_replaced(b) for b in addresses):
            await self._update_needs(client)

        return {
            partition: f"the Kafka broker at {addresses.get(min(lost), min(lost))} does not respond"
            for partition, needed in self._needed.items()
            if (lost := needed & silent)
        }

    async def aclose(self) -> None:
        """Close the connections."""
        if self._admin is not None:
            await close_quietly(self._admin.close)

    async def _connect(self) -> Client:
        self._admin = self._admin or self._cluster.admin()
        await self._admin.start()  # This does nothing once it has succeeded.
        return get_client(self._admin)

    async def _update_needs(self, client: Client) -> None:
        """Ask a broker for the current leaders and coordinators. If it does not respond, keep the earlier ones."""
        needs = self._needs
        source = client.rank_brokers(sorted(list_brokers(client.cluster)))[0]
        view = await client.fetch_view(source, {needs.topic, *needs.parallel_topics, *needs.whole_topics})
        if view is None:
            return
        self._next_update = time.monotonic() + _NEEDS_SECONDS
        if list_brokers(view) != list_brokers(client.cluster):
            client.force_metadata_update()

        shared = {
            view.leader_for_partition(TopicPartition(topic, partition))
            for topic in needs.whole_topics
            for partition in _list_partitions(view, topic)
        }
        needed = {
            partition: shared.union(
                view.leader_for_partition(TopicPartition(topic, partition))
                for topic in (needs.topic, *needs.parallel_topics)
            )
            for partition in _list_partitions(view, needs.topic)
        }

        if needs.name_coordinator:
            coordinators = {partition: needs.name_coordinator(partition) for partition in needed}
            await self._look_up_coordinators(client, source, set(coordinators.values()))
            for partition, coordinator in coordinators.items():
                needed[partition].add(self._coordinators.get(coordinator))
        # A partition without a leader is unusable for every process alike.
        self._needed = {partition: brokers - {None, -1} for partition, brokers in needed.items()}

    async def _look_up_coordinators(self, client: Client, source: int, coordinators: Collection[Coordinator]) -> None:
        for coordinator in coordinators:
            response = await client.ask(source, FindCoordinatorRequest(*coordinator))
            if response is None:
                return
            self._coordinators[coordinator] = response.coordinator_id  # -1 if there is none


def _list_partitions(view: ClusterMetadata, topic: str) -> Collection[int]:
    return view.partitions_for_topic(topic) or ()
