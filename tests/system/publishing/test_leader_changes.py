"""A publisher follows its partitions to a new leader, also if the former leader cannot tell it to.

The tests play the sequencer themselves, so that only the publisher is judged. Their publishers have such long request
timeouts that they would hang if they waited for one.
"""

import itertools
import os
import signal
import socket
import uuid
from collections import Counter
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import ElectionType, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaAdminClient, KafkaConsumer, TopicPartition
from kafka.cluster import ClusterMetadata
from kafka.net import KafkaConnection, manager
from kafka.protocol.metadata import MetadataRequest

from deploy.stack.kafka import Broker, CannotStart, Node, free_port
from mnemolog import Publisher, SessionEvent
from mnemolog.domain.codec import encode_outcome
from mnemolog.domain.values.records import Position
from mnemolog.producers import Accepted, Outcome, kafka_outcomes
from mnemolog.producers.kafka_connections import opening
from tests.support.containers import skip_or_fail
from tests.support.network import NetworkPath
from tests.support.waiting import is_empty, until

pytestmark = pytest.mark.system
STEADY, VICTIM = 1, 2
PATIENT = {"request_timeout_ms": 170_000, "delivery_timeout_ms": 400_000}


class TwoBrokers(ExitStack):
    """A broker that is also the controller, and a victim that reaches the controller through a path that can be cut."""

    def start(self, folder):
        controller, cluster_id, victim_port = free_port(), uuid.uuid4().hex[:21] + "A", free_port()
        self.path = self.enter_context(closing(NetworkPath(f"tcp://127.0.0.1:{controller}")))
        session = {"broker.session.timeout.ms": "6000"}  # A busy machine must not make the victim leave by itself.
        broker_only = {
            "process.roles": "broker",
            "listeners": f"PLAINTEXT://127.0.0.1:{victim_port}",
            "controller.quorum.voters": f"{STEADY}@127.0.0.1:{self.path.port}",
        }
        self.steady = Broker(folder / "steady", settings=session, node=Node(STEADY, [controller], cluster_id))
        victim_node = Node(VICTIM, [controller, 0], cluster_id)
        self.victim = Broker(folder / "victim", port=victim_port, settings=broker_only, node=victim_node)
        for broker in (self.steady, self.victim):
            self.callback(broker.kill)
            broker.launch()
        for broker in (self.steady, self.victim):
            broker.wait_ready()

    def create_topics(self):
        """Create a command topic and an outcome topic that the victim leads."""
        self.prefix = f"t{uuid.uuid4().hex[:8]}."
        self.topics = [f"{self.prefix}memory.commands", f"{self.prefix}memory.outcomes"]
        until(lambda: len(self._connect().list_topics(timeout=60).brokers) == 2, 0.3)
        admin = self._connect()
        new_topics = [NewTopic(topic, 1, replica_assignment=[[VICTIM, STEADY]]) for topic in self.topics]
        for created in admin.create_topics(new_topics).values():
            created.result()
        self._elect(VICTIM)

    def move_leaders(self):
        """Hand the topics to the steady broker, as a reassignment does."""
        with closing(KafkaAdminClient(bootstrap_servers=self.steady.servers)) as admin:
            admin.alter_partition_reassignments({TopicPartition(topic, 0): [STEADY, VICTIM] for topic in self.topics})
        self._elect(STEADY)

    def list_leaders(self, broker):
        """Return the topics' leaders according to a broker."""
        topics = self._connect(broker).list_topics(timeout=60).topics
        return {
            partition.leader for name in self.topics if name in topics for partition in topics[name].partitions.values()
        }

    def open_publisher(self, **options):
        options["confirm"] = False  # These tests count requests and connections, and nothing decides commands.
        return Publisher(
            self.victim.servers, tenant="acme", actor="agent/shop", topic_prefix=self.prefix, inbox=False, **options
        )

    def answer(self, receipt):
        """Wait until a command is stored, and write its outcome."""
        assert receipt.answer.settled(90), "the command was not acknowledged"
        offset = receipt.placed().offset
        record = encode_outcome(Outcome(receipt.id, Accepted(()), Position(0, offset + 1), Position(0, offset)))
        producer = Producer({"bootstrap.servers": self.steady.servers, "log_level": 0})
        producer.produce(self.topics[1], record.value, record.key, 0)
        assert producer.flush(90) == 0

    def _elect(self, leader):
        def is_elected():
            admin = self._connect()
            admin.elect_leaders(ElectionType.PREFERRED).result()
            return self.list_leaders(self.steady) == self.list_leaders(self.victim) == {leader}

        until(is_elected, 0.3)

    def _connect(self, broker=None):
        return AdminClient({"bootstrap.servers": (broker or self.steady).servers, "log_level": 0})


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with TwoBrokers() as brokers:
        try:
            brokers.start(tmp_path_factory.mktemp("brokers"))
        except CannotStart as error:
            skip_or_fail(f"no local Kafka: {error}")
        yield brokers


@pytest.fixture
def brokers(running):
    running.create_topics()
    yield running
    running.path.heal()
    os.kill(running.victim.pid, signal.SIGCONT)


@pytest.fixture
def requests(monkeypatch):
    """Record the requests that kafka-python sends."""
    sent, send = [], KafkaConnection.send_request

    def record(connection, request, **options):
        sent.append(request)
        return send(connection, request, **options)

    monkeypatch.setattr(KafkaConnection, "send_request", record)
    return sent


def publish(brokers, publisher):
    """Publish an event, wait for its outcome, and return its offset."""
    receipt = publisher.publish(SessionEvent(user="ann", session="order", type="paid"))
    brokers.answer(receipt)
    assert publisher.outcome(receipt, timeout=90).command == receipt.id
    return receipt.placed().offset


def test_an_outcome_arrives_after_the_leader_has_moved_without_flooding_the_former_leader(brokers, requests):
    with brokers.open_publisher(metadata_max_age_ms=600_000, **PATIENT) as publisher:
        publish(brokers, publisher)
        brokers.move_leaders()
        requests.clear()

        assert publish(brokers, publisher) == 1
    assert Counter(type(request).__name__ for request in requests)["ListOffsetsRequest"] in range(2, 50)


def test_a_publisher_leaves_a_broker_that_is_cut_off_from_its_cluster_but_still_answers(brokers):
    with brokers.open_publisher(**PATIENT) as publisher:
        publish(brokers, publisher)
        brokers.path.cut(late=True)
        until(lambda: brokers.list_leaders(brokers.steady) == {STEADY}, 0.3)

        assert publish(brokers, publisher) == 1


def test_a_publisher_leaves_a_silent_broker_and_resends_its_unanswered_command(brokers):
    """To a client, a broker that only sends or only receives is as silent as a frozen one."""
    with brokers.open_publisher(**PATIENT) as publisher:
        publish(brokers, publisher)
        os.kill(brokers.victim.pid, signal.SIGSTOP)

        assert publish(brokers, publisher) == 1


def edit_metadata(monkeypatch, edit):
    """Call `edit` with the broker's id and each partition in a metadata response."""
    send = KafkaConnection.send_request

    def edit_response(broker, response):
        for topic in response.topics:
            for partition in topic.partitions:
                edit(broker, partition)

    def send_and_edit(connection, request, **options):
        response = send(connection, request, **options)
        if isinstance(request, MetadataRequest):
            response.add_callback(edit_response, connection.node_id)
        return response

    monkeypatch.setattr(KafkaConnection, "send_request", send_and_edit)


def test_a_publisher_ignores_the_old_metadata_of_a_broker_that_has_just_rejoined(brokers, monkeypatch):
    """Such a broker would refuse the next command as out of order, because it lacks the ones that it has missed."""
    leaders, update = [], ClusterMetadata.update_metadata

    def claim_leadership(broker, partition):
        if broker == VICTIM:
            partition.leader_id, partition.leader_epoch = VICTIM, 0

    def record(cluster, response):
        update(cluster, response)
        leaders.extend(partition.leader_id for topic in response.topics for partition in topic.partitions)

    brokers.move_leaders()
    with brokers.open_publisher(metadata_max_age_ms=200, **PATIENT) as publisher:
        publish(brokers, publisher)
        edit_metadata(monkeypatch, claim_leadership)
        monkeypatch.setattr(ClusterMetadata, "update_metadata", record)
        until(lambda: len(leaders) >= 10)

        assert publish(brokers, publisher) == 1
    assert set(leaders) == {STEADY}


def test_a_client_follows_a_cluster_whose_leader_epochs_have_all_gone_back(brokers, monkeypatch):
    def go_back(_broker, partition):
        partition.leader_id, partition.leader_epoch = VICTIM, 0

    brokers.move_leaders()
    with opening(brokers.steady.servers) as connections:
        consumer = KafkaConsumer(brokers.topics[0], bootstrap_servers=brokers.steady.servers, kafka_client=connections)
    with closing(consumer):
        cluster, partition = consumer._cluster, TopicPartition(brokers.topics[0], 0)

        def find_leader():
            cluster.request_update()
            consumer.poll(100)
            return cluster.leader_for_partition(partition)

        until(lambda: find_leader() == STEADY)
        edit_metadata(monkeypatch, go_back)
        until(lambda: find_leader() == VICTIM)


def test_periodic_refreshes_ask_only_about_the_publishers_topics(brokers, requests):
    def list_refreshes():
        return [request for request in requests if isinstance(request, MetadataRequest)]

    with brokers.open_publisher(metadata_max_age_ms=200) as publisher:
        publish(brokers, publisher)
        requests.clear()
        refreshes = until(list_refreshes, accept=lambda found: len(found) >= 10)
    assert {tuple(topic.name for topic in request.topics) for request in refreshes} == {(t,) for t in brokers.topics}


def test_idle_connections_are_closed_before_a_firewall_forgets_them(running, monkeypatch):
    assert kafka_outcomes._IDLE_MS < 240_000
    monkeypatch.setattr(kafka_outcomes, "_IDLE_MS", 1_000)
    running.create_topics()
    connections = []
    connection_made = KafkaConnection.connection_made

    def record(connection, transport):
        connections.append(connection)
        connection_made(connection, transport)

    monkeypatch.setattr(KafkaConnection, "connection_made", record)
    # The idle time is raised above the request timeout, since kafka-python would otherwise refuse it.
    with running.open_publisher(metadata_max_age_ms=600_000, request_timeout_ms=4_000) as publisher:
        publish(running, publisher)
        assert not all(connection.closed for connection in connections)
        until(lambda: [connection for connection in connections if not connection.closed], accept=is_empty)

        assert publish(running, publisher) == 1


def test_a_client_starts_although_it_picks_a_silent_bootstrap_server_first(running, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent_port = silent.getsockname()[1]
        ports = itertools.chain([silent_port] * 3, itertools.repeat(running.steady.port))

        def choose(servers):
            port = next(ports)
            return next(server for server in servers if server.port == port)

        monkeypatch.setattr(manager.random, "choice", choose)
        servers = [f"127.0.0.1:{silent_port}", running.steady.servers]
        with opening(",".join(servers)) as connections:
            consumer = KafkaConsumer(bootstrap_servers=servers, kafka_client=connections, bootstrap_timeout_ms=10_000)
        with closing(consumer):
            assert consumer.config["api_version"] >= (3, 9)
