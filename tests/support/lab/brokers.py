"""Run three brokers with Kafka's default timeouts, and find out which broker has which role."""

import json
import time
import uuid

from confluent_kafka import ElectionType
from confluent_kafka.admin import AdminClient

from deploy.stack.kafka import JAVA_OPTIONS, libraries
from tests.support.lab.hosts import BROKERS, KAFKA
from tests.support.lab.shell import run, wait_for

_INTERNAL_PARTITIONS = 3
_SETTINGS = {
    "process.roles": "broker,controller",
    "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": ",".join(f"{number}@{host}:9093" for number, host in enumerate(BROKERS, 1)),
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "offsets.topic.num.partitions": _INTERNAL_PARTITIONS,
    "transaction.state.log.num.partitions": _INTERNAL_PARTITIONS,
    "auto.leader.rebalance.enable": "false",  # Only the faults move leaders.
    "num.network.threads": 2,
    "num.io.threads": 4,
    "log.cleaner.dedupe.buffer.size": 16 << 20,
}
_LOG4J = """\
appender.out.type = Console
appender.out.name = out
appender.out.layout.type = PatternLayout
appender.out.layout.pattern = %d %p %c{1}: %m%n
rootLogger.level = WARN
rootLogger.appenderRef.out.ref = out
"""
_HANDBACK_SECONDS = 8
"""How long clients get to find the new leaders before a fault begins."""


class Brokers:
    """The Kafka cluster. Questions about it are only reliable while the network is whole."""

    def __init__(self, processes, folder):
        self._processes = processes
        self._folder = folder

    def start(self):
        log_settings = self._folder / "log4j2.properties"
        log_settings.write_text(_LOG4J)
        java = ["java", *JAVA_OPTIONS, "-XX:TieredStopAtLevel=1", "-Djava.net.preferIPv4Stack=true"]
        java += ["-cp", f"{libraries()}/*", f"-Dlog4j2.configurationFile={log_settings}"]
        cluster_id = uuid.uuid4().hex[:21] + "A"

        for number, host in enumerate(BROKERS, 1):
            listeners = f"PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093"
            own = {"node.id": number, "log.dirs": self._folder / host, "advertised.listeners": listeners}
            path = self._folder / f"{host}.properties"
            path.write_text("".join(f"{name}={value}\n" for name, value in (_SETTINGS | own).items()))
            run(*java, "kafka.tools.StorageTool", "format", f"--cluster-id={cluster_id}", "-c", path)
            self._processes.start(host, *java, "kafka.Kafka", path)
        wait_for("the brokers", lambda: len(_fetch_metadata().brokers) == len(BROKERS))

    def settle(self):
        """Wait until all replicas are in sync, and hand each partition back to its preferred leader."""
        self.wait_for_replicas()
        if any(partition.leader != partition.replicas[0] for partition in _list_partitions()):
            admin = _connect()
            admin.elect_leaders(ElectionType.PREFERRED).result()
            time.sleep(_HANDBACK_SECONDS)

    def wait_for_replicas(self):
        wait_for("all replicas", lambda: all(len(partition.isrs) == len(BROKERS) for partition in _list_partitions()))

    def wait_until_dropped(self, follower, topic, partition=0):
        """Wait until a follower is no longer an in-sync replica."""
        number = BROKERS.index(follower) + 1
        wait_for(
            f"{follower} to fall out of sync",
            lambda: number not in _fetch_metadata().topics[topic].partitions[partition].isrs,
        )

    def find_leader(self, topic, partition=0):
        return BROKERS[_fetch_metadata().topics[topic].partitions[partition].leader - 1]

    def find_group_coordinator(self, group):
        return self.find_leader("__consumer_offsets", _choose_internal_partition(group))

    def find_transaction_coordinator(self, transactional_id):
        return self.find_leader("__transaction_state", _choose_internal_partition(transactional_id))

    def find_controller(self):
        paths = [self._folder / host / "__cluster_metadata-0" / "quorum-state" for host in BROKERS]
        newest = max((json.loads(path.read_text()) for path in paths), key=lambda state: state["leaderEpoch"])
        return BROKERS[newest["leaderId"] - 1]


def _connect():
    return AdminClient({"bootstrap.servers": KAFKA, "log_level": 0})


def _fetch_metadata():
    return _connect().list_topics(timeout=10)


def _list_partitions():
    return [partition for topic in _fetch_metadata().topics.values() for partition in topic.partitions.values()]


def _choose_internal_partition(name):
    """Return the partition that Kafka derives from the absolute value of Java's `String.hashCode`."""
    code = 0
    for letter in name:
        code = (31 * code + ord(letter)) % 2**32
    return min(code, 2**32 - code) % _INTERNAL_PARTITIONS
