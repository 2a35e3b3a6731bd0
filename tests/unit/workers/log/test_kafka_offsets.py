"""Which answers about a partition's end are believed, in clusters that real test brokers would take long to build."""

import asyncio
import re
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import aiokafka.client
import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaTimeoutError, NotLeaderForPartitionError, TopicAuthorizationFailedError
from aiokafka.protocol.admin import DescribeConfigsRequest, DescribeConfigsResponse_v0
from aiokafka.protocol.metadata import MetadataRequest, MetadataResponse_v5
from aiokafka.protocol.offset import OffsetResponse_v3

from mnemolog.workers.log.kafka import brokers as kafka_brokers
from mnemolog.workers.log.kafka import cluster as kafka_cluster
from mnemolog.workers.log.kafka import offsets as kafka_offsets
from mnemolog.workers.log.kafka import probe as kafka_probe
from mnemolog.workers.log.kafka.brokers import LiveBrokers
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.internals import client as kafka_client
from mnemolog.workers.log.kafka.internals.client import get_client
from mnemolog.workers.log.kafka.internals.patches import patch_aiokafka
from mnemolog.workers.log.kafka.offsets import fetch_ends, find_offsets
from tests.support.system.sequencers import story
from tests.support.waiting import until_async

pytestmark = pytest.mark.unit

TP = TopicPartition("facts", 0)
OLD, NEW = 10, 20


@dataclass
class View:
    """What a broker believes about the partition and the cluster. A broker without a view never responds."""

    leader: int
    in_sync: str
    listed: str
    end: int = NEW
    delay: float = 0


BEFORE = View(1, "123", "123", OLD)
AFTER = View(2, "23", "23")


class Network:
    """Brokers that answer from their views. Broker n listens on port n, and clients start from broker 1."""

    def __init__(self):
        self.views, self.replicas, self.requests = {}, "123", []
        self.min_in_sync = "1"
        """The topic's setting, or None if clients may not read it."""

    async def connect(self, _host, port, **_):
        return Connection(self, port)


class Connection:
    def __init__(self, network, broker):
        self._network, self._broker = network, broker

    def connected(self):
        return True

    def close(self, reason=None):
        del reason
        closed = asyncio.get_running_loop().create_future()
        closed.set_result(None)
        return closed

    async def send(self, request, **_):
        self._network.requests.append((self._broker, request))
        if (view := self._network.views.get(self._broker)) is None:
            await asyncio.sleep(0.2)
            raise TimeoutError
        await asyncio.sleep(view.delay)
        if isinstance(request, DescribeConfigsRequest):
            value = self._network.min_in_sync
            entries = [("min.insync.replicas", value, False, False, False)] if value else []
            code = 0 if value else TopicAuthorizationFailedError.errno
            return DescribeConfigsResponse_v0(0, [(code, None, 2, TP.topic, entries)])
        if isinstance(request, MetadataRequest):
            partition = (0, 0, view.leader, [*map(int, self._network.replicas)], [*map(int, view.in_sync)], [])
            topics = [] if request._topics == [] else [(0, TP.topic, False, [partition])]
            return MetadataResponse_v5(0, [(int(n), "broker", int(n), None) for n in view.listed], "", 1, topics)
        code = 0 if view.leader == self._broker else NotLeaderForPartitionError.errno
        return OffsetResponse_v3(0, [(TP.topic, [(0, code, -1, view.end)])])


@pytest.fixture
def network(monkeypatch):
    patch_aiokafka()  # Otherwise, the first client would replace the fake network with the real one.
    network = Network()
    patch_aiokafka()  # Otherwise the first `Cluster` would replace our connections.
    monkeypatch.setattr(aiokafka.client, "create_conn", network.connect)
    monkeypatch.setattr(aiokafka.client, "random", SimpleNamespace(shuffle=list.sort))
    monkeypatch.setattr(Cluster, "known", ["broker:1"])
    monkeypatch.setattr(kafka_cluster, "_found", {})
    monkeypatch.setattr(kafka_offsets, "_RETRY_SECONDS", 0.001)
    monkeypatch.setattr(kafka_offsets, "_PATIENCE_SECONDS", 0.05)
    return network


@asynccontextmanager
async def open_consumer():
    consumer = Cluster("broker:1").consumer()
    await consumer.start()
    await get_client(consumer).add_topic(TP.topic)
    try:
        yield consumer
    finally:
        await consumer.stop()


@pytest.mark.parametrize(
    ("replicas", "views"),
    [
        pytest.param("123", {1: BEFORE, 2: AFTER, 3: AFTER}, id="the leader was replaced"),
        pytest.param("123", {1: BEFORE, 2: View(2, "2", "2"), 3: None}, id="and the other follower is down"),
        pytest.param("12", {1: View(1, "12", "123", OLD), 2: View(2, "2", "23"), 3: AFTER}, id="two replicas"),
        pytest.param(
            "12345",
            {n: View(1, "12345", "12345", OLD) if n < 3 else View(3, "345", "345") for n in range(1, 6)},
            id="two of five brokers agree on the old leader",
        ),
        pytest.param(
            "123",
            {1: View(1, "13", "13"), 2: View(2, "123", "123", OLD), 3: View(1, "13", "13")},
            id="a follower was replaced",
        ),
        pytest.param("123", {1: BEFORE, 2: BEFORE, 3: View(3, "3", "3")}, id="two brokers are cut off together"),
        pytest.param(
            "123", {1: BEFORE, 2: BEFORE, 3: View(3, "3", "3", delay=0.2)}, id="and the third one answers slowly"
        ),
        pytest.param(
            "123",
            {1: View(1, "13", "123"), 2: View(2, "2", "2", OLD), 3: View(1, "13", "13")},
            id="a replaced follower has never heard of the others",
        ),
        pytest.param("123", {1: View(1, "123", "123"), 2: None, 3: View(1, "123", "123")}, id="a follower is silent"),
        pytest.param("123", {1: View(1, "1", "1"), 2: None, 3: None}, id="the only replica that is left"),
        pytest.param("123", {1: View(1, "123", "1")}, id="a service that hides its replicas"),
        pytest.param("12345", dict.fromkeys([1, 2], View(1, "12", "12")), id="two of five replicas are left"),
    ],
)
@story
async def test_guarantee_5_the_end_comes_from_the_real_leader(network, replicas, views):
    network.replicas, network.views = replicas, views
    async with open_consumer() as consumer:
        assert await fetch_ends(consumer, [TP]) == await find_offsets(consumer, [TP], 5) == {TP: NEW}


@pytest.mark.parametrize(
    ("replicas", "views"),
    [
        pytest.param("123", {1: BEFORE}, id="only the leader responds"),
        pytest.param("12", {1: View(1, "12", "123", OLD), 3: BEFORE}, id="a broker without a replica has no vote"),
        pytest.param("12345", dict.fromkeys([1, 2], View(1, "12345", "12345", OLD)), id="a minority agrees"),
        pytest.param("12", {1: View(1, "1", "12", OLD), 2: View(-1, "", "12")}, id="a replica disagrees"),
    ],
)
@story
async def test_guarantee_5_an_end_that_cannot_be_confirmed_is_an_error(network, monkeypatch, replicas, views):
    network.replicas, network.views = replicas, views
    async with open_consumer() as consumer:
        assert await fetch_ends(consumer, [TP], confirm=False) == {TP: OLD}
        monkeypatch.setattr(kafka_offsets, "_TIMEOUT_SECONDS", 0.6)
        with pytest.raises(KafkaTimeoutError):
            await fetch_ends(consumer, [TP])


@pytest.mark.parametrize(
    ("replicas", "in_sync", "minimum", "refusal"),
    [
        ("123", "1", "2", "fewer than 2 replicas are in sync"),
        ("12", "1", "2", "fewer than 2 replicas are in sync"),
        ("12345", "12", "3", "fewer than 3 replicas are in sync"),
        ("123", "1", None, "grant this client DescribeConfigs"),
        ("123", "1", "1", ""),
        ("1234", "12", "2", ""),
        ("1234", "12", None, ""),
    ],
)
@story
async def test_guarantee_5_a_minority_is_only_believed_while_kafka_would_accept_its_writes(
    network, monkeypatch, replicas, in_sync, minimum, refusal
):
    """Below the minimum, Kafka may have elected a replica that the old leader believes to be out of sync."""
    network.replicas, network.min_in_sync = replicas, minimum
    network.views = {int(broker): View(1, in_sync, in_sync) for broker in in_sync}
    async with open_consumer() as consumer:
        if refusal:
            monkeypatch.setattr(kafka_offsets, "_TIMEOUT_SECONDS", 0.6)
            with pytest.raises(KafkaTimeoutError, match=refusal):
                await fetch_ends(consumer, [TP])
        else:
            assert await fetch_ends(consumer, [TP]) == {TP: NEW}


@story
async def test_only_the_first_lookup_waits_for_a_silent_follower(network, monkeypatch):
    network.views = {1: View(1, "123", "123"), 2: View(1, "123", "123", delay=600), 3: View(1, "123", "123")}
    monkeypatch.setattr(kafka_offsets, "_IN_SYNC_PATIENCE_SECONDS", 0.05)
    async with open_consumer() as consumer:
        for _ in range(3):
            assert await fetch_ends(consumer, [TP]) == {TP: NEW}
            await asyncio.sleep(0)
    assert [broker for broker, _ in network.requests].count(2) == 1


@story
async def test_a_silent_replica_that_is_out_of_sync_is_not_waited_for(network, monkeypatch):
    network.replicas, network.views = "12", {1: View(1, "1", "12")}
    monkeypatch.setattr(kafka_client, "_ANSWER_SECONDS", 600)

    async def connect(host, port, **_):
        return await (asyncio.Event().wait() if port == 2 else network.connect(host, port))

    async with open_consumer() as consumer:
        monkeypatch.setattr(aiokafka.client, "create_conn", connect)
        assert await fetch_ends(consumer, [TP]) == {TP: NEW}


@story
async def test_an_unconfirmed_end_names_the_replicas_that_have_not_confirmed_it(network, monkeypatch):
    network.replicas, network.views = "12", {1: View(1, "12", "12")}
    async with open_consumer() as consumer:
        monkeypatch.setattr(kafka_offsets, "_TIMEOUT_SECONDS", 2)
        with pytest.raises(KafkaTimeoutError, match=r"broker 1 .* the replicas on brokers \[2\] disagree or do not"):
            await fetch_ends(consumer, [TP])


@pytest.mark.parametrize(("replicas", "requests"), [("1", 1), ("123", 3)])
@story
async def test_a_confirmation_costs_one_request_for_each_follower(network, monkeypatch, replicas, requests):
    monkeypatch.setattr(kafka_offsets, "_PATIENCE_SECONDS", 600)
    network.replicas, network.views = replicas, dict.fromkeys([1, 2, 3], View(1, replicas, "123"))
    async with open_consumer() as consumer:
        network.requests.clear()
        await fetch_ends(consumer, [TP])
        assert len(network.requests) == requests


@story
async def test_one_client_checks_two_brokers_and_all_clients_leave_the_replaced_one(network, monkeypatch, caplog):
    monkeypatch.setattr(kafka_client, "CHECK_SECONDS", 0.01)
    listed = "123456789"
    network.views = {int(n): View(1, "123", listed, OLD) for n in listed}
    async with open_consumer() as first, open_consumer() as second:
        asked = [(broker, request._topics) for broker, request in network.requests]
        assert {tuple(topics) for _, topics in asked} == {(), (TP.topic,)}

        network.views |= {int(n): View(2, "23", listed[1:]) for n in listed[1:]}
        await until_async(lambda: fetch_ends(first, [TP], confirm=False), accept={TP: NEW}.__eq__)
        network.requests.clear()
        assert await fetch_ends(second, [TP], confirm=False) == {TP: NEW}
        assert 1 not in dict(network.requests)

        network.requests.clear()
        await until_async(lambda: asyncio.sleep(0, len(network.requests) >= 10))
        assert len(dict(network.requests)) <= 4, "two brokers, unless the checks have just moved on to another two"
        assert all(request._topics == [] for _, request in network.requests)
    assert caplog.text.count("broker at broker:1 has left its cluster") == 1


@story
async def test_a_silent_broker_delays_no_other_connection_and_is_not_chosen_again(network, monkeypatch):
    network.views = dict.fromkeys([1, 2, 3], BEFORE)
    timed_out = asyncio.Event()

    async def connect(host, port, **_):
        if port == 2:
            await timed_out.wait()
            raise TimeoutError
        return await network.connect(host, port)

    async with open_consumer() as first, open_consumer() as second:
        monkeypatch.setattr(aiokafka.client, "create_conn", connect)
        connecting = asyncio.create_task(get_client(first).ready(2))
        await asyncio.sleep(0)
        assert await get_client(first).fetch_view(3)
        timed_out.set()
        assert not await connecting
        assert {get_client(second).get_random_node() for _ in range(100)} == {1, 3}


@story
async def test_a_client_without_topics_does_not_ask_about_all_topics(network):
    network.views = {1: View(1, "1", "1")}
    consumer = Cluster("broker:1").consumer()
    await consumer.start()
    await get_client(consumer).force_metadata_update()
    await consumer.stop()
    assert [request._topics for _, request in network.requests] == [[], []]


@pytest.mark.parametrize(
    ("lists", "replaced"),
    [
        pytest.param({1: "123", 2: "23"}, "1", id="its own list does not save a broker"),
        pytest.param({1: "12", 2: "23"}, "1", id="its own list condemns no broker"),
        pytest.param({1: "13", 2: "23"}, "", id="two brokers that omit each other decide nothing"),
        pytest.param({2: "23"}, "1", id="one answer"),
    ],
)
def test_a_broker_is_replaced_if_a_credible_peer_omits_it(lists, replaced):
    brokers = LiveBrokers()
    brokers.record_check({broker: [*map(int, listed)] for broker, listed in lists.items()})
    assert [broker for broker in (1, 2, 3) if brokers.is_replaced(broker)] == [*map(int, replaced)]


@pytest.mark.parametrize("event", ["a peer lists it", "nobody else responds", "the result expires"])
def test_a_replaced_broker_is_used_again(monkeypatch, event):
    brokers = LiveBrokers()
    brokers.record_addresses({1: "a:1", 2: "b:2"})
    brokers.record_check({2: [2]})
    assert brokers.list_addresses(["a:1", "alias:1"]) == ["alias:1", "b:2"]

    if event == "a peer lists it":
        brokers.record_live([1, 2])
    elif event == "nobody else responds":
        brokers.record_check({})
    else:
        later = kafka_brokers.time.monotonic() + 31
        monkeypatch.setattr(kafka_brokers.time, "monotonic", lambda: later)
    assert brokers.list_addresses(["a:1"]) == ["a:1", "b:2"]


def test_another_client_takes_over_the_checks_when_one_closes():
    brokers = LiveBrokers()
    assert not brokers.start_check("first"), "one broker has no peer to ask"
    brokers.record_addresses({1: "a:1", 2: "b:2"})
    assert [brokers.start_check(client) for client in ("second", "first")] == [False, True]
    brokers.stop_checks("first")
    assert brokers.start_check("second")


@story
async def test_a_callers_options_take_precedence_over_the_idle_time():
    """The default stays below the four minutes after which some firewalls forget a connection."""
    for options, expected in [({}, 180_000), ({"connections_max_idle_ms": 5}, 5)]:
        cluster = Cluster("unused", options=options)
        for client in (cluster.consumer(), cluster.producer(), cluster.admin()):
            assert get_client(client)._connections_max_idle_ms == expected
            client._closed = True


def test_no_module_believes_an_unconfirmed_end():
    root = Path(__file__).parents[4]
    sources = [path for folder in ("mnemolog", "workers", "projections") for path in (root / folder).rglob("*.py")]
    unconfirmed = re.compile(r"\.(end_offsets|offsets_for_times|seek_to_end)\(")
    assert len(sources) > 100
    assert [path.name for path in sources if unconfirmed.search(path.read_text("utf-8"))] == [], "use kafka_offsets"


@story
async def test_the_end_of_a_topic_is_found_by_a_client_that_has_never_used_it(network):
    network.views = dict.fromkeys((1, 2, 3), BEFORE)
    consumer = Cluster("broker:1").consumer()
    await consumer.start()
    try:
        assert await fetch_ends(consumer, [TP]) == {TP: OLD}
    finally:
        await consumer.stop()


@pytest.mark.parametrize(("lost", "unusable"), [(2, {0: "the Kafka broker at broker:2 does not respond"}), (3, {})])
@story
async def test_a_probe_reports_a_partition_only_while_its_leader_is_silent(network, monkeypatch, lost, unusable):
    monkeypatch.setattr(kafka_probe, "_QUIET_SECONDS", 0)
    network.views = dict.fromkeys((1, 2, 3), View(2, "123", "123"))
    async with open_consumer() as consumer:
        client = get_client(consumer)
        probe = kafka_probe.BrokerProbe(SimpleNamespace(brokers=client.brokers), kafka_probe.Needs(TP.topic))
        monkeypatch.setattr(probe, "_connect", AsyncMock(return_value=client))
        assert await probe.probe() == await probe.probe() == {}

        view = network.views.pop(lost)
        assert await probe.probe() == unusable
        network.views[lost] = view
        assert await probe.probe() == {}
