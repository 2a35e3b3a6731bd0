"""Faults of the brokers. A *stale* broker is cut off from its peers, so it does not know that it was replaced."""

import statistics
import time

from tests.support.lab.fault import Fault
from tests.support.lab.hosts import (
    APPS,
    BROKERS,
    CLIENT,
    GATEWAYS,
    HOSTS,
    PARTITIONS,
    SPARE_ADDRESS,
    all_except,
    get_peer,
)
from tests.support.lab.network import IDLE_SECONDS

FACTS, COMMANDS = "memory.facts", "memory.commands"
SEQUENCERS = "mnemolog.sequencer"
_HANDBACK_SECONDS = 30
"""How long writes may be slower after a broker gets its partitions back."""
_SLOWER_SECONDS = 0.3
"""A reader that stays on the former leader adds up to half a second to each write."""


def leader(lab, _workload):
    """A partition's leader is isolated."""
    broker = lab.brokers.find_leader(FACTS)
    lab.network.cut([broker])
    yield broker


def transaction_coordinator(lab, _workload):
    """A sequencer's transaction coordinator is isolated."""
    broker = lab.brokers.find_transaction_coordinator(f"{SEQUENCERS}.0")
    lab.network.cut([broker])
    yield broker


def group_coordinator(lab, _workload):
    """The coordinator of the sequencers' group is isolated."""
    broker = lab.brokers.find_group_coordinator(SEQUENCERS)
    lab.network.cut([broker])
    yield broker


def controller(lab, _workload):
    """The active controller is isolated."""
    broker = lab.brokers.find_controller()
    lab.network.cut([broker])
    yield broker


def deaf_broker(lab, _workload):
    """A broker can send, but receives nothing."""
    broker = lab.brokers.find_leader(FACTS)
    lab.network.drop(HOSTS, [broker])
    yield broker


def mute_broker(lab, _workload):
    """A broker receives, but nothing that it sends arrives."""
    broker = lab.brokers.find_leader(COMMANDS)
    lab.network.drop([broker], HOSTS)
    yield broker


def two_brokers(lab, _workload):
    """Two of the three brokers are isolated."""
    lab.network.cut(BROKERS[:2])
    yield " and ".join(BROKERS[:2])


def all_brokers(lab, _workload):
    """No client reaches Kafka."""
    lab.network.cut(BROKERS, [*APPS, CLIENT])
    yield "all brokers"


def rolling_restart(lab, _workload):
    """The brokers restart one at a time."""
    for broker in BROKERS:
        _restart(lab, broker, 10)
    yield "all brokers"


def handback(lab, workload):
    """A restarted broker gets its partitions back while clients are quiet.

    Writes must soon be as fast as before, so they are timed without any other load.
    """
    broker = lab.brokers.find_leader(FACTS)
    with workload.pause():
        _restart(lab, broker, 0)
        _time_appends(lab, workload)  # The first writes wait for new connections.
        before = _time_appends(lab, workload)
        lab.brokers.settle()
        deadline = time.monotonic() + _HANDBACK_SECONDS
        while (after := _time_appends(lab, workload)) > before + _SLOWER_SECONDS:
            if time.monotonic() > deadline:
                workload.problems.append(f"writes take {after * 1_000:.0f} ms instead of {before * 1_000:.0f}")
                break
    yield broker


def moved_broker(lab, _workload):
    """A broker restarts at a new address, and its old address is silent."""
    broker = BROKERS[0]
    lab.processes.stop(broker)
    with lab.network.move(broker, SPARE_ADDRESS):
        lab.processes.restart(broker)
        lab.brokers.settle()
        yield broker


def idle(lab, workload):
    """A firewall forgets the connections to Kafka and Redis after four idle minutes."""
    with lab.network.forget_idle_connections():
        with workload.pause():
            time.sleep(IDLE_SECONDS + 15)
        yield "all servers"


def stale_broker(lab, _workload):
    """A broker is cut off from its peers, but clients still reach it."""
    broker = lab.brokers.find_leader(FACTS)
    lab.network.cut([broker], BROKERS)
    yield broker


def stale_broker_for_gateways(lab, _workload):
    """A broker is cut off from everything except the gateways."""
    broker = lab.brokers.find_leader(FACTS)
    lab.network.cut([broker], all_except(*GATEWAYS))
    yield broker


def stale_broker_at_takeover(lab, _workload):
    """A broker is cut off from everything except a standby sequencer, which takes over a minute later."""
    coordinator = lab.brokers.find_group_coordinator(SEQUENCERS)

    def count_obstacles(partition):
        """The standby should be able to join its group and read new commands, and be misled only about the facts."""
        broker = lab.brokers.find_leader(FACTS, partition)
        return broker == coordinator, broker == lab.brokers.find_leader(COMMANDS, partition)

    partition = min(range(PARTITIONS), key=count_obstacles)
    broker, owner = lab.brokers.find_leader(FACTS, partition), lab.find_owner("sequencer", partition)
    lab.network.cut([broker], all_except(get_peer(owner)))
    time.sleep(60)
    lab.processes.kill(owner)
    yield f"{broker} led partition {partition}, which {get_peer(owner)} takes from {owner}"
    lab.processes.restart(owner)


def stale_last_replica(lab, workload):
    """A broker is cut off from its peers while it is the only in-sync replica, but clients still reach it."""
    broker = lab.brokers.find_leader(FACTS)
    lab.network.drop(BROKERS, [broker], port=9092)  # Its followers cannot fetch, but it still reaches the controller.
    # Transactions stall too, so the followers would miss nothing and stay in sync. Pausing one makes Kafka drop it.
    for follower in (host for host in BROKERS if host != broker):
        with lab.processes.pause(follower):
            lab.brokers.wait_until_dropped(follower, FACTS)
    time.sleep(2)  # The broker itself must learn of this.
    workload.begin_fault()
    lab.network.cut([broker], BROKERS)
    yield broker


def stale_controller(lab, _workload):
    """The active controller hears its peers and its clients, but its peers do not hear it."""
    broker = lab.brokers.find_controller()
    lab.network.drop([broker], BROKERS)
    yield broker


def _restart(lab, broker, downtime):
    lab.processes.stop(broker)
    time.sleep(downtime)
    lab.processes.restart(broker)
    lab.brokers.wait_for_replicas()


def _time_appends(lab, workload):
    """Return the median duration of an append on the slowest partition."""

    def time_append(user):
        time.sleep(0.1)
        began = time.monotonic()
        lab.call(GATEWAYS[0], "POST", "/events", {"user": user, "session": "probe", "type": "probe"})
        return time.monotonic() - began

    return max(statistics.median(time_append(user) for _ in range(7)) for user in workload.operations.users)


BROKER_CUTS = [
    *map(Fault, [leader, transaction_coordinator, group_coordinator, controller, deaf_broker, mute_broker]),
    Fault(two_brokers, is_survivable=False),
    Fault(all_brokers, is_survivable=False),
]
ROUTINE_EVENTS = [Fault(rolling_restart), Fault(handback), Fault(moved_broker), Fault(idle)]
STALE_BROKERS = [Fault(stale_broker), Fault(stale_broker_for_gateways), Fault(stale_controller)]
STALE_TAKEOVER = Fault(stale_broker_at_takeover)
STALE_LAST_REPLICA = Fault(stale_last_replica)
