"""Faults that disconnect one worker from servers that its peer still reaches."""

from tests.support.lab.broker_faults import FACTS, SEQUENCERS
from tests.support.lab.fault import Fault
from tests.support.lab.hosts import BROKERS, PARTITIONS, STORES


def sequencer_from_kafka(lab, _workload):
    """A sequencer loses Kafka."""
    yield _cut_owner(lab, "sequencer", BROKERS)


def projector_from_kafka(lab, _workload):
    """A projector loses Kafka."""
    yield _cut_owner(lab, "projector", BROKERS)


def projector_from_redis(lab, _workload):
    """A projector loses Redis."""
    yield _cut_owner(lab, "projector", STORES)


def router_from_kafka(lab, _workload):
    """A router loses Kafka."""
    yield _cut_owner(lab, "router", BROKERS)


def router_from_redis(lab, _workload):
    """A router loses Redis."""
    yield _cut_owner(lab, "router", STORES)


def sequencer_from_broker(lab, _workload):
    """A sequencer loses one broker, but stays in its group."""
    yield _cut_from_leader(lab, "sequencer", SEQUENCERS)


def projector_from_broker(lab, _workload):
    """A projector loses one broker, but stays in its group."""
    yield _cut_from_leader(lab, "projector", lab.find_projector_group())


def _cut_owner(lab, role, servers):
    host = lab.find_owner(role)
    lab.network.cut([host], servers)
    return host


def _cut_from_leader(lab, role, group):
    """Cut a worker off from a broker that leads one of its partitions, and is not its group's coordinator."""
    coordinator = lab.brokers.find_group_coordinator(group)
    leaders = {partition: lab.brokers.find_leader(FACTS, partition) for partition in range(PARTITIONS)}
    partition = next(partition for partition, broker in leaders.items() if broker != coordinator)
    host = lab.find_owner(role, partition)
    lab.network.cut([host], [leaders[partition]])
    return f"{host} from {leaders[partition]}"


WORKER_CUTS = [
    *map(Fault, [sequencer_from_kafka, projector_from_kafka, projector_from_redis, router_from_kafka]),
    *map(Fault, [router_from_redis, sequencer_from_broker, projector_from_broker]),
]
