"""Three real brokers, one of which can be cut off from the controller while clients still reach it.

The cluster then replaces that broker, which keeps answering from old data. This needs no root, because the broker
reaches the controller through a proxy.
"""

import asyncio
import uuid
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from types import SimpleNamespace

import aiokafka.client
from aiokafka.admin import NewTopic
from aiokafka.errors import KafkaError

from deploy.stack.kafka import _REPLICATION_SETTINGS, Broker, CannotStart, Node, _make_cluster_id, free_port
from mnemolog.cluster.topic_settings import declare_topics
from mnemolog.workers.log.kafka import cluster as kafka_cluster
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka.internals.client import Client, get_client, list_brokers
from tests.support.containers import skip_or_fail
from tests.support.network import NetworkPath
from tests.support.waiting import until_async

REPLACED = 3
"""The id of the broker that can be cut off. Until then, it leads all partitions of our topics."""
_REPLICAS = ([REPLACED, 1, 2], [REPLACED, 2, 1])
_list_known, _connect = Cluster.known.fget, Client._get_conn


class ThreeBrokers:
    """The brokers by id. Broker 1 is also the only controller."""

    def __init__(self, brokers, path):
        self.brokers = brokers
        self._path = path

    def create_topics(self, partitions=1):
        """Create a deployment's topics. Its clients are given only the broker that will be replaced."""
        cluster = Cluster(self.brokers[REPLACED].servers, partitions, f"t{uuid.uuid4().hex[:8]}.")
        replicas = dict(enumerate(_REPLICAS[:partitions]))
        topics = [NewTopic(t.name, -1, -1, replicas, dict(t.asked)) for t in declare_topics(cluster, in_sync=2)]

        async def create():
            async with _open_admin(cluster) as admin:
                response = await admin.create_topics(topics)
                assert not any(code for _, code, *_ in response.topic_errors), response

        asyncio.run(create())
        return cluster

    def reach_directly(self, cluster):
        """Return the settings for clients that start from a healthy broker."""
        return replace(cluster, servers=self.brokers[1].servers)

    def cut(self):
        """Cut the broker off, and wait until both others know that it has been replaced."""
        self._path.cut()
        self.wait_for_list([1, 2])

    def wait_for_list(self, expected):
        async def is_listed():
            with suppress(KafkaError):
                async with _open_admin(Cluster(self.brokers[1].servers)) as admin:
                    views = [await get_client(admin).fetch_view(number) for number in expected]
                    return all(view and sorted(list_brokers(view)) == expected for view in views)
            return False

        asyncio.run(until_async(is_listed, 0.2, timeout=120))

    def mislead(self, monkeypatch, *, alone=False):
        """Make the clients that start from the replaced broker forget what they know, and ask that broker first.

        With `alone`, they reach no other broker.
        """
        address = self.brokers[REPLACED].servers

        def shuffle(nodes):
            nodes.sort(key=lambda node: node != REPLACED)

        monkeypatch.setattr(kafka_cluster, "_found", {})
        monkeypatch.setattr(aiokafka.client, "random", SimpleNamespace(shuffle=shuffle))
        monkeypatch.setattr(Cluster, "known", property(lambda c: [address] if c.servers == address else _list_known(c)))
        if alone:
            refuse(monkeypatch, Cluster(address), {1, 2})


def refuse(monkeypatch, cluster, brokers):
    """Let the clients of `cluster` fail to connect to some brokers. Return a set of the brokers that they try."""
    tried = set()

    async def connect(client, node_id, **options):
        if client.brokers is cluster.brokers:
            tried.add(node_id)
            if node_id in brokers:
                return None
        return await _connect(client, node_id, **options)

    monkeypatch.setattr(Client, "_get_conn", connect)
    return tried


@contextmanager
def start_three_brokers(folder):
    """Yield the running brokers, or skip with the reason."""
    controller, cluster_id = free_port(), _make_cluster_id()
    path = NetworkPath(f"127.0.0.1:{controller}")
    # The default of the tests, two seconds, would also replace a broker that is merely slow.
    shared = {**_REPLICATION_SETTINGS, "broker.session.timeout.ms": "6000"}

    def create(number):
        port = free_port()
        voter = f"1@127.0.0.1:{path.port if number == REPLACED else controller}"
        own = {"process.roles": "broker", "listeners": f"PLAINTEXT://127.0.0.1:{port}"} if number > 1 else {}
        settings = {**shared, **own, "controller.quorum.voters": voter}
        return Broker(
            folder / str(number), port=port, settings=settings, node=Node(number, [controller] * 3, cluster_id)
        )

    with ExitStack() as stack:
        stack.callback(path.close)
        try:
            brokers = {number: create(number) for number in (1, 2, REPLACED)}
            for broker in brokers.values():
                stack.callback(broker.kill)
                broker.launch()
            for broker in brokers.values():
                broker.wait_ready()
        except CannotStart as error:
            skip_or_fail(f"no local Kafka: {error}")
        three = ThreeBrokers(brokers, path)
        three.wait_for_list([1, 2, REPLACED])
        yield three


@asynccontextmanager
async def _open_admin(cluster):
    admin = cluster.admin()
    try:
        await admin.start()
        yield admin
    finally:
        await close_quietly(admin.close)
