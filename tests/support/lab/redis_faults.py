"""Faults of Redis, in each of the layouts in `stores.py`."""

import threading
import time

from tests.support.lab.fault import Fault
from tests.support.lab.hosts import STORES, all_except
from tests.support.lab.stores import CLUSTER_MASTERS, PAIR


def redis_moves(lab, _workload):
    """The Redis master goes silent, and five seconds later its name moves to the replica."""
    master = lab.stores.find_master()
    lab.network.cut([master])
    time.sleep(5)
    with lab.stores.fail_over(master):
        yield master


def redis_loses_writes(lab, workload):
    """A Redis replica is promoted although it lacks 15 seconds of writes."""
    master = lab.stores.find_master()
    lab.network.cut(PAIR, PAIR)
    time.sleep(15)
    workload.begin_fault()
    lab.network.cut([master])
    with lab.stores.fail_over(master):
        yield master


def redis_split_gateway(lab, _workload):
    """Redis fails over, but a gateway still reaches the old master."""
    yield from _fail_over_except_for(lab, "g2")


def redis_split_reader(lab, workload):
    """Redis fails over, but a gateway that gets only reads still reaches the old master."""
    workload.operations.only_writer = "g1"
    time.sleep(3)
    yield from _fail_over_except_for(lab, "g2")


def redis_split_projector(lab, _workload):
    """Redis fails over, but a projector still reaches the old master."""
    yield from _fail_over_except_for(lab, lab.find_owner("projector"))


def redis_replaced(lab, _workload):
    """Redis' name moves to an empty server, and later back, while the old master keeps answering."""
    with lab.stores.replace() as master:
        yield master


def redis_restarts_beside_replica(lab, _workload):
    """The Redis master restarts, while its name also resolves to the replica."""
    master = lab.stores.find_master()
    lab.network.point_name("redis", sorted(PAIR, key=lambda host: host != master))
    lab.processes.stop(master)
    time.sleep(5)
    lab.processes.restart(master)
    yield master
    lab.network.point_name("redis", [master])


def overloaded_redis(lab, _workload):
    """Redis stalls for three seconds at a time."""
    master, ending = lab.stores.find_master(), threading.Event()

    def stall():
        while not ending.wait(0.1):
            with lab.processes.pause(master):
                time.sleep(3)

    stalling = threading.Thread(target=stall, daemon=True)
    stalling.start()
    yield master
    ending.set()
    stalling.join()


def sentinel_failover(lab, _workload):
    """The Redis master is isolated, Sentinel promotes the replica, and HAProxy follows."""
    master = lab.stores.find_master()
    lab.network.cut([master])
    yield master


def sentinel_split(lab, _workload):
    """The Redis master loses Sentinel and its replica, so HAProxy sees two masters."""
    master = lab.stores.find_master()
    lab.network.cut([master], STORES)
    yield master


def cluster_node(lab, _workload):
    """A master of a Redis Cluster is isolated."""
    master = lab.stores.find_last_shard()
    lab.network.cut([master])
    yield master


def cluster_first_node(lab, _workload):
    """The first address of a Redis Cluster is silent, and a gateway and a projector restart."""
    lab.network.cut(CLUSTER_MASTERS[:1])
    for host in ("g2", "p2"):
        lab.processes.kill(host)
        lab.processes.restart(host)
    yield CLUSTER_MASTERS[0]


def cluster_split(lab, _workload):
    """A master of a Redis Cluster is cut off from its peers, but clients still reach it."""
    master = lab.stores.find_last_shard()
    lab.network.cut([master], STORES)
    yield master


def _fail_over_except_for(lab, host):
    master = lab.stores.find_master()
    lab.network.cut([master], all_except(host))
    with lab.stores.fail_over(master):
        yield f"{host} still reaches {master}"


REDIS_FAULTS = [
    *map(Fault, [redis_moves, redis_loses_writes, redis_split_gateway, redis_split_reader, redis_split_projector]),
    Fault(overloaded_redis, is_survivable=False),
    Fault(sentinel_failover, "sentinel"),
    Fault(sentinel_split, "sentinel"),
    Fault(cluster_node, "cluster"),
    Fault(cluster_first_node, "cluster"),
    Fault(cluster_split, "cluster"),
]
REDIS_MOVES = [Fault(redis_replaced), Fault(redis_restarts_beside_replica)]
