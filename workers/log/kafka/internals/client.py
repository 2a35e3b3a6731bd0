"""The network client inside our consumers, producers and admin clients, which follows the real leaders.

1. It sends nothing to a replaced broker (`brokers.py`). aiokafka then treats that broker as down, and asks the
   others for the new leaders and coordinators.
2. One client per process looks for replaced brokers every few seconds. It asks two brokers in turn, and about no topic,
   so the cost does not grow with the cluster or with the number of clients.
3. Fetches use at most version 10, which only a leader answers. With version 11, a reader would stay on a former leader,
   which learns of each commit up to half a second late.
4. A connection attempt to a silent broker does not delay the connections to other brokers.
5. A client refreshes only the metadata of the topics that it uses.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import nullcontext
from typing import Any, TypeAlias

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.admin.config_resource import ConfigResourceType
from aiokafka.client import AIOKafkaClient, ConnectionGroup
from aiokafka.cluster import ClusterMetadata
from aiokafka.conn import CloseReason
from aiokafka.errors import KafkaError
from aiokafka.protocol.admin import DescribeConfigsRequest
from aiokafka.protocol.fetch import FetchRequest
from aiokafka.protocol.metadata import MetadataRequest

from mnemolog.workers.log.kafka.brokers import CHECK_SECONDS, TAKEOVER_SECONDS, LiveBrokers

KafkaClient: TypeAlias = AIOKafkaConsumer | AIOKafkaProducer | AIOKafkaAdminClient
_LAST_LEADER_ONLY_FETCH = 10
_LEADER_ONLY_FETCHES = tuple(fetch for fetch in FetchRequest._CLASSES if fetch.API_VERSION <= _LAST_LEADER_ONLY_FETCH)  # noqa: SLF001 -- no public API
_QUESTIONS = "questions"
"""The connection group for `ask`. A broker answers in order, so a question must not queue behind a long poll."""
_ANSWER_SECONDS = 4.0
_PAIR_SECONDS = 60.0
"""How long the checks stay with the same two brokers, which saves connections in a large cluster."""


class Client(AIOKafkaClient):  # type: ignore[misc]  # aiokafka has no types
    """An `AIOKafkaClient` that follows this module's rules. `adopt` creates instances."""

    _get_conn_lock = nullcontext()  # `_get_conn` locks each connection separately (rule 4).

    @classmethod
    def adopt(cls, owner: KafkaClient, brokers: LiveBrokers, timeout_ms: int) -> None:
        """Convert the client inside `owner`, which aiokafka creates itself, and set its timeout for each request."""
        client = get_client(owner)
        client.__class__ = cls
        cls._set_up(client, brokers, timeout_ms)

    def _set_up(self, brokers: LiveBrokers, timeout_ms: int) -> None:
        self.brokers = brokers
        self._connecting: defaultdict[tuple[int, object], asyncio.Lock] = defaultdict(asyncio.Lock)
        self._request_timeout_ms = timeout_ms  # The public setting would also end whole calls.

    async def ask(self, broker: int, request: object) -> Any:
        """Return a broker's response to a request that needs no waiting, or None if the broker does not respond."""
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                return await self.send(broker, request, group=_QUESTIONS)
        except (KafkaError, TimeoutError):
            self.brokers.record_silence(broker)
            if connection := self._conns.get((broker, _QUESTIONS)):
                connection.close(CloseReason.SHUTDOWN)  # Later questions would queue behind this one.
            return None
        except asyncio.CancelledError:  # Another broker was faster, so ask that one first next time.
            self.brokers.record_silence(broker)
            raise

    async def fetch_view(self, broker: int, topics: Collection[str] = ()) -> ClusterMetadata | None:
        """Return the brokers and topics as one broker sees them, or None if that broker does not respond."""
        response = await self.ask(broker, MetadataRequest(list(topics), allow_auto_topic_creation=False))
        if response is None or not response.brokers:
            return None
        view = ClusterMetadata()
        view.need_all_topic_metadata = True  # Do not log a missing topic.
        view.update_metadata(response)
        return view

    async def fetch_setting(self, broker: int, topic: str, name: str) -> str | None:
        """Ask one broker for a topic's setting. Return "" if it withholds the value, or None if it does not respond."""
        response = await self.ask(broker, DescribeConfigsRequest([(ConfigResourceType.TOPIC, topic, [name])]))
        if response is None:
            return None
        # A resource is (error code, error message, type, name, entries), and an entry starts with (name, value).
        values = {entry[0]: entry[1] for resource in response.resources for entry in resource[4]}
        return values.get(name) or ""

    def rank_brokers(self, brokers: Iterable[int]) -> list[int]:
        """Return the live ones among these brokers, with the silent ones last."""
        usable = [broker for broker in brokers if self.cluster.broker_metadata(broker) and not self._avoids(broker)]
        return sorted(usable, key=self.brokers.is_silent)

    def compare_views(self, views: Mapping[int, ClusterMetadata]) -> None:
        """Find the replaced brokers from the views of several brokers, and refresh this client's list if it differs."""
        lists = {broker: list_brokers(view).keys() for broker, view in views.items()}
        self.brokers.record_check(lists)
        if any(listed != list_brokers(self.cluster).keys() for listed in lists.values()):
            self.force_metadata_update()

    async def fetch_two_views(self, topics: Collection[str] = ()) -> dict[int, ClusterMetadata]:
        """Return the views of two live brokers, if that many respond. One is not enough, because it may be replaced."""
        chosen = self._choose_two()
        views = await asyncio.gather(*(self.fetch_view(broker, topics) for broker in chosen))
        return {broker: view for broker, view in zip(chosen, views, strict=True) if view}

    # ---- aiokafka's methods ------------------------------------------------------------------------------------------

    async def bootstrap(self) -> None:
        """Discover the brokers, and share their addresses with the clients that start later."""
        await super().bootstrap()
        self.brokers.record_addresses(list_brokers(self.cluster))

    async def send(self, node_id: int, request: object, **options: Any) -> Any:
        """Send a request. A fetch goes to the leader, unless the caller's options name a rack to read from (rule 3)."""
        if isinstance(request, FetchRequest) and not request._rack_id:  # noqa: SLF001 -- no public API
            request._CLASSES = _LEADER_ONLY_FETCHES  # noqa: SLF001 -- the versions to choose from
        response = await super().send(node_id, request, **options)
        self.brokers.record_response(node_id)
        return response

    def get_random_node(self) -> int | None:
        """Return a live broker, and if possible one that has not been silent."""
        brokers = list(list_brokers(self.cluster))
        random.shuffle(brokers)
        return next(iter(self.rank_brokers(brokers)), None)

    async def _get_conn(self, node_id: int, *, group: object = ConnectionGroup.DEFAULT, **options: Any) -> Any:
        if self._avoids(node_id):
            self.force_metadata_update()
            return None
        connection = self._conns.get((node_id, group))
        if connection and connection.connected():
            return connection
        async with self._connecting[node_id, group]:
            connection = await super()._get_conn(node_id, group=group, **options)
        if connection is None:
            self.brokers.record_silence(node_id)
        return connection

    async def _metadata_update(self, cluster_metadata: ClusterMetadata, topics: Iterable[str] | None) -> bool:
        # aiokafka asks for all topics if the collection is false, but an empty iterator is true (rule 5).
        wanted = None if topics is None else topics or iter(())
        if not await super()._metadata_update(cluster_metadata, wanted):
            return False
        addresses = list_brokers(cluster_metadata)
        self.brokers.record_addresses(addresses)
        self.brokers.record_live(addresses)
        return True

    async def _md_synchronizer(self) -> None:
        """Make the checks of rule 2 beside aiokafka's own refreshes, so that closing the client stops both."""
        checking = asyncio.create_task(self._keep_checking(), name="mnemolog-brokers")
        try:
            await super()._md_synchronizer()
        finally:
            self.brokers.stop_checks(self)
            checking.cancel()
            await asyncio.wait([checking])

    # ---- looking for replaced brokers --------------------------------------------------------------------------------

    async def _keep_checking(self) -> None:
        await asyncio.sleep(CHECK_SECONDS)  # Most clients of a request or a command have closed by then.
        for turn in itertools.count():
            if is_checker := self.brokers.start_check(self):
                await self._check(turn)
            await asyncio.sleep(CHECK_SECONDS if is_checker else TAKEOVER_SECONDS)

    async def _check(self, turn: int) -> None:
        """Ask one of two brokers for its list. Ask both if it has news, or does not respond."""
        chosen = self._choose_two()
        broker = chosen[turn % len(chosen)]
        view = await self.fetch_view(broker)
        is_unchanged = view is not None and self.brokers.is_unchanged(list_brokers(view))
        self.compare_views({broker: view} if is_unchanged else await self.fetch_two_views())

    def _choose_two(self) -> list[int]:
        brokers = sorted(list_brokers(self.cluster))
        random.Random(f"{id(self)} {time.monotonic() // _PAIR_SECONDS}").shuffle(brokers)  # noqa: S311 -- spreads load
        return self.rank_brokers(brokers)[:2]

    def _avoids(self, broker: int) -> bool:
        """Return whether a broker is replaced. A client that knows no other broker has to keep trying it."""
        is_replaced = self.brokers.is_replaced
        return is_replaced(broker) and not all(map(is_replaced, list_brokers(self.cluster)))


def get_client(owner: KafkaClient) -> Client:
    """Return the network client inside a consumer, producer or admin client."""
    client: Client = owner.client if isinstance(owner, AIOKafkaProducer) else owner._client  # noqa: SLF001 -- no public API
    return client


def list_brokers(view: ClusterMetadata) -> dict[int, str]:
    """Return the address of each broker in a view, by id."""
    return {broker.nodeId: f"{_format_host(broker.host)}:{broker.port}" for broker in view.brokers()}


def _format_host(name: str) -> str:
    return f"[{name}]" if ":" in name else name
