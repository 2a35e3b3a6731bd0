"""Make kafka-python's clients follow a partition to its new leader.

kafka-python relies on a broker to report that it no longer leads. A silent broker reports nothing, and a broker that is
cut off from its peers does not know that it was replaced. The connection manager here changes four things:

1. Successive metadata refreshes ask different brokers. A refresh does not wait long for a silent broker, and asks
   another one if the answer names a former leader. A broker gives such answers just after it has rejoined its cluster.
2. When a broker leaves the cluster, its unanswered requests fail at once, so the client resends them to the new leader.
3. An offset lookup that reaches a former leader pauses and refreshes the metadata. Otherwise it retries in a busy loop.
4. A silent bootstrap server leaves time to try the others.
"""

from __future__ import annotations

import random
from collections import deque
from contextlib import suppress
from typing import Any

from kafka import TopicPartition
from kafka.errors import KafkaConnectionError, KafkaError, NodeNotReadyError
from kafka.future import Future
from kafka.net import KafkaConnectionManager
from kafka.protocol.consumer import ListOffsetsRequest
from kafka.protocol.metadata import MetadataRequest

_ANSWER_MS = 1_000
"""How long a refresh waits for one broker before it also asks the next."""
_MAX_ASKED = 3
"""The number of brokers that take turns to answer refreshes. A large cluster should not cost more connections."""
_RETRY_SECONDS = 0.1


class FailoverManager(KafkaConnectionManager):  # type: ignore[misc] # kafka-python has no types
    """A connection manager for one client. Its methods run in that client's network thread."""

    def __init__(self, selector: Any, /, **options: Any) -> None:
        super().__init__(selector, **options)
        self._selector = selector
        self._broker_connections: dict[int, Any] = {}
        self._last_answered: deque[int] = deque(maxlen=_MAX_ASKED - 1)
        self._untried_servers = {server.node_id for server in self.cluster.bootstrap_brokers()}
        self.cluster.add_listener(self._disconnect_former_brokers)

    def get_connection(self, node_id: Any, timeout_ms: float | None = None, **options: Any) -> Any:
        """Return the connection to a broker or a bootstrap server, and open it if necessary."""
        if isinstance(node_id, int):  # Only brokers have numeric ids.
            connection = self._broker_connections[node_id] = super().get_connection(node_id, timeout_ms, **options)
            return connection

        # Only a bootstrap attempt passes a timeout. It picks a server at random, and offers it all the remaining time.
        if timeout_ms is not None and self._untried_servers:
            if node_id not in self._untried_servers:
                raise NodeNotReadyError(node_id)
            self._untried_servers.remove(node_id)
            if self._untried_servers:
                timeout_ms /= 2
        return super().get_connection(node_id, timeout_ms, **options)

    def send(self, request: Any, node_id: Any = None, request_timeout_ms: float | None = None) -> Any:
        """Send a request, and return a future for the response. A metadata request may go to other brokers instead."""
        if isinstance(request, MetadataRequest) and not self.cluster.is_bootstrap(node_id):
            return self.call_soon(self._fetch_metadata)
        response = super().send(request, node_id, request_timeout_ms)
        if isinstance(request, ListOffsetsRequest):
            return self.call_soon(self._delay_refusal, response)
        return response

    async def _fetch_metadata(self) -> Any:
        """Ask one broker after another, and return the first current response. Raises an error if all requests fail."""
        first_response = Future()
        requests: list[Future] = []

        def accept(broker: int, response: Any) -> None:
            if not first_response.is_done and not self._is_outdated(response):
                self._last_answered.append(broker)
                first_response.success(response)

        def settle_if_last(_result: object) -> None:
            if first_response.is_done or not all(request.is_done for request in requests):
                return
            # If every response is outdated, the cluster itself has gone back, as after a restore of its disks.
            if responses := [request.value for request in requests if request.succeeded()]:
                first_response.success(responses[-1])
            else:
                first_response.failure(requests[-1].exception)

        for broker in self._rank_brokers():
            # Each broker gets its own request, because sending sets the protocol version.
            requests.append(super().send(self.cluster.metadata_request(), broker).add_callback(accept, broker))
            with suppress(KafkaError):
                await self.wait_for(requests[-1], _ANSWER_MS)
            if first_response.is_done or self.closed:
                break

        for request in requests:
            request.add_both(settle_if_last)
        return await first_response

    def _is_outdated(self, response: Any) -> bool:
        """Return whether a metadata response predates a change of leader that the client already knows of."""

        def get_known_epoch(topic: Any, partition: Any) -> int:
            return self.cluster.leader_epoch_for_partition(TopicPartition(topic.name, partition.partition_index)) or 0

        return any(
            0 <= partition.leader_epoch < get_known_epoch(topic, partition)
            for topic in response.topics
            if topic.topic_id == self.cluster.topic_id(topic.name)  # A recreated topic counts from 0 again.
            for partition in topic.partitions
        )

    def _rank_brokers(self) -> list[int]:
        """Return the brokers to ask: first those that did not answer recently, and among them the connected ones."""
        recency = {broker: position for position, broker in enumerate(self._last_answered, 1)}

        def rank(broker: int) -> tuple[int, bool]:
            connection = self._broker_connections.get(broker)
            return recency.get(broker, 0), connection is None or not connection.connected

        brokers = [broker.node_id for broker in self.cluster.brokers()]
        random.shuffle(brokers)
        return sorted(brokers, key=rank)

    async def _delay_refusal(self, pending_response: Any) -> Any:
        """Return the response to an offset lookup. If it reports an error, first request new metadata and pause."""
        response = await pending_response
        if any(partition.error_code for topic in response.topics for partition in topic.partitions):
            self.cluster.request_update()
            await self._selector.sleep(_RETRY_SECONDS)
        return response

    def _disconnect_former_brokers(self, cluster: Any) -> None:
        for broker in self._broker_connections.keys() - {broker.node_id for broker in cluster.brokers()}:
            connection = self._broker_connections.pop(broker)
            if not connection.closed:
                connection.close(KafkaConnectionError(f"broker {broker} has left the cluster"))
