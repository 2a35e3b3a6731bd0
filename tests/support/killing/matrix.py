"""The kill scenarios. Each runs under load, and returns how long the affected partitions stalled."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Callable, Iterable
from contextlib import closing
from functools import partial

from kafka import KafkaAdminClient, KafkaConsumer, TopicPartition

from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.topics import COMMANDS
from mnemolog.process.clock import now
from mnemolog.producers import Publisher
from mnemolog.projections.redis_store.client import TIMEOUT_SECONDS
from mnemolog.settings.settings import Settings
from mnemolog.workers.inbox.offsets import GROUP, wait_forwarded
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.expiry import delete_old
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.killing.cuts import CUTS
from tests.support.killing.load import GATEWAY_TENANT, Load
from tests.support.killing.pausing import Chat, pause_server
from tests.support.killing.processes import TIMEOUT, Deployment, Node
from tests.support.killing.qdrant_nodes import qdrant_node
from tests.support.killing.verdict import verdict
from tests.support.waiting import until

_BEFORE, _AFTER = 1.5, 2.0
_LOOK = 0.05
_AUDITED_PER_SECOND = 300
"""The minimum audit throughput. An auditor handles 2,000 facts per second on two busy cores."""

Act = Callable[[Deployment, Load], float]
"""Performs a scenario, and returns the seconds until every partition resumed."""


def sequencer(deployment: Deployment, load: Load) -> float:
    """Kill the sequencer that has the most partitions."""
    return _killed(deployment, load, deployment.holder("sequencer"))


def router(deployment: Deployment, load: Load) -> float:
    """Kill the router that has the most partitions."""
    return _killed(deployment, load, deployment.holder("router"))


def offsets(deployment: Deployment, load: Load) -> float:
    """Kill all routers and delete their offsets, after deleting the commands that mention the erased person."""
    cluster, slot = deployment.cluster, slot_of(GATEWAY_TENANT, "assistant", load.erased)
    partition = partition_of(slot, cluster.partitions)
    neighbour = next(name for name in map(str, itertools.count()) if slot_of("other", "assistant", name) == slot)
    # This message's outcome reveals the partition's decided offset. System messages are not embedded.
    target = {"agent": "assistant", "invoker": neighbour, "group": "g"}
    message = {"target": target, "parts": [{"role": "SYSTEM", "content": "hi"}]}
    erased_by = now()
    with Publisher(
        cluster.servers, tenant="other", actor="agent/other", topic_prefix=cluster.prefix, inbox=False
    ) as publisher:
        decided = publisher.outcome(publisher.publish("message.add-message.v1", message), TIMEOUT).position.offset
    asyncio.run(delete_old(cluster, COMMANDS, erased_by, {partition: decided}))
    routers, began = [node for node in deployment.nodes if node.role == "router"], time.monotonic()
    for node in routers:
        node.kill()
    with closing(KafkaAdminClient(bootstrap_servers=cluster.servers.split(","))) as admin:
        admin.delete_groups([cluster.group(GROUP)])
    for node in routers:
        node.start()
    asyncio.run(wait_forwarded(cluster, 2 * TIMEOUT))
    seconds = time.monotonic() - began

    # Check the commands, not the facts: for a day, the sequencer would deduplicate a replayed event as a retry.
    commands = asyncio.run(_read_commands(cluster, partition))
    replayed = [record for record in commands if "inbox" in record.headers and load.erased.encode() in record.value]
    assert not replayed, "a router has forwarded the erased person's event again"
    return seconds


async def _read_commands(cluster: Cluster, partition: int) -> list[CommandRecord]:
    """Return the commands that a partition has now. The load keeps writing, so an empty page may never come."""
    place = TopicPartition(cluster.topic(COMMANDS), partition)
    with closing(KafkaConsumer(bootstrap_servers=cluster.servers.split(","))) as consumer:
        end = consumer.end_offsets([place])[place]

    log, offset, records = KafkaLog(cluster), 0, []
    try:
        while offset < end:
            if page := await log.commands(partition, offset, 1_000):
                records += page
                offset = page[-1].offset + 1
        return records
    finally:
        await log.close()


def projector(deployment: Deployment, load: Load) -> float:
    """Kill the projector that has the most partitions."""
    return _killed(deployment, load, deployment.holder("projector"))


def vectors(deployment: Deployment, load: Load) -> float:
    """Kill the vectors worker that has the most partitions."""
    return _killed(deployment, load, deployment.holder("vectors"))


def gateway(deployment: Deployment, load: Load) -> float:
    """Kill a gateway, so that its clients fail over to the other one."""
    before, began = len(load.memories), time.monotonic()
    deployment.replace_gateway(0)
    _until(lambda: len(load.memories) > before, load, "no gateway takes a write")
    return time.monotonic() - began


def freeze(deployment: Deployment, load: Load) -> float:
    """Freeze a sequencer past its session timeout, and resume it once another has taken over its partitions."""
    victim = deployment.holder("sequencer")
    theirs, began = victim.partitions() or {}, time.monotonic()
    victim.freeze()
    try:
        seconds = _moving(deployment, load, theirs, victim, began)
    finally:
        victim.wake()
    return seconds


def kafka(deployment: Deployment, load: Load) -> float:
    """Kill the broker, and start it again."""
    broker = deployment.kafka.broker
    assert broker is not None, "a Kafka named in the environment is not ours to kill"
    began = time.monotonic()
    broker.kill()
    broker.start()
    _decided(load, range(deployment.cluster.partitions))
    return time.monotonic() - began


def redis(deployment: Deployment, load: Load) -> float:
    """Kill Redis, delete its append-only file, and restart it empty."""
    before, began = len(load.memories), time.monotonic()
    deployment.redis.restart()
    deployment.redis.flush()
    _until(lambda: len(load.memories) > before + 5, load, "no gateway takes a write")
    return time.monotonic() - began


def redis_crash(deployment: Deployment, load: Load) -> float:
    """Kill Redis or Kvrocks and restart it on its files, which must not contain partial batches."""
    deployment.redis.restart()
    before, began = len(load.memories), time.monotonic()
    _until(lambda: len(load.memories) > before + 5, load, "no gateway takes a write")
    return time.monotonic() - began


def qdrant(deployment: Deployment, load: Load) -> float:
    """Kill Qdrant and restart it on its files. Everything else keeps working meanwhile."""
    server = deployment.qdrant
    assert server is not None
    before, began = len(load.memories), time.monotonic()
    server.kill()
    _until(lambda: len(load.memories) > before + 5, load, "no gateway takes a write")
    server.start()
    deployment.settle()
    return time.monotonic() - began


def pause_kafka(deployment: Deployment, load: Load) -> float:
    """Pause the broker. Context requests still work, and a turn fails after a single write timeout."""
    broker = deployment.kafka.broker
    assert broker is not None, "a Kafka named in the environment is not ours to pause"
    with pause_server(deployment, broker.pid) as chat:
        chat.expect("context", 200)
        chat.expect("turn", 504, Settings().write_wait)
    began = time.monotonic()
    _decided(load, range(deployment.cluster.partitions))
    return _resumed(deployment, load, began)


def pause_redis(deployment: Deployment, load: Load) -> float:
    """Pause Redis: the first request fails after one timeout, and later ones at once."""
    with pause_server(deployment, deployment.redis.pid) as chat:
        chat.expect("context", 503, TIMEOUT_SECONDS)
        chat.expect("context", 503)
        chat.expect("search", 503)
    return _resumed(deployment, load, time.monotonic())


def pause_qdrant(deployment: Deployment, load: Load) -> float:
    """Pause Qdrant: the first turn falls back to keywords after one timeout, and later requests immediately."""
    assert deployment.qdrant is not None
    with pause_server(deployment, deployment.qdrant.pid) as chat:
        chat.expect("turn", 201, Settings().search_wait)
        chat.expect("turn", 201)
        chat.expect("context", 200)
        chat.expect("search", 200)
    return _resumed(deployment, load, time.monotonic())


def _resumed(deployment: Deployment, load: Load, began: float) -> float:
    """Wait until the gateways accept writes and semantic searches again, and return the seconds since `began`."""
    before = len(load.memories)
    _until(lambda: len(load.memories) > before + 5, load, "no gateway takes a write")
    _until(Chat(deployment).searches_by_meaning, load, "no gateway searches by meaning")
    return time.monotonic() - began


def rolling(deployment: Deployment, load: Load) -> float:
    """Restart each process in turn, as in a rolling upgrade, and return the longest handover after a SIGTERM."""
    longest = 0.0
    for node in deployment.nodes:
        theirs, began = node.partitions() or {}, time.monotonic()
        node.terminate()
        longest = max(longest, _moving(deployment, load, theirs, node, began))
        _well(node, node.wait())
        node.start()
        deployment.settle()
    for role in ("retention", "audit"):
        node = deployment.another(role)
        for _ in range(2):
            before = deployment.heads()
            node.start()
            # The auditor verifies the whole log on startup, so its timeout must grow with the load written so far.
            seconds = TIMEOUT + (len(load.said) + len(load.memories)) / _AUDITED_PER_SECOND
            _until(partial(_works, deployment, node, before), load, f"the worker {role} does not work", seconds)
            longest = max(longest, _ended(node))
    for number in range(len(deployment.gateways)):
        code, seconds = deployment.renew_gateway(number)
        assert code == 0, f"a gateway ended with {code} after a SIGTERM"
        longest = max(longest, seconds)
    return longest


def _works(deployment: Deployment, node: Node, before: int) -> bool:
    """Return whether the auditor has signed new heads, or for other roles, whether the process is live."""
    return deployment.heads() > before if node.role == "audit" else node.live()


def _ended(node: Node) -> float:
    """Stop a process, and return how long that took."""
    began = time.monotonic()
    _well(node, node.stop())
    return time.monotonic() - began


def _well(node: Node, code: int) -> None:
    assert code == 0, f"{node.role} ended with {code} after a SIGTERM"


ACTS: dict[str, Act] = {
    act.__name__: act
    for act in (
        *(sequencer, router, projector, vectors, gateway, freeze, kafka, redis, qdrant, offsets, rolling),
        *(redis_crash, pause_kafka, pause_redis, pause_qdrant, qdrant_node),
    )
} | CUTS
NEEDS_NEW_LOG = frozenset({"rolling", "cut_audit_kafka", "cut_audit_kafka_late"})
"""Scenarios that need a fresh log, because they would reread up to 70,000 facts from each earlier run."""


def strike(deployment: Deployment, act: Act, rate: int) -> tuple[float, float, int]:
    """Run one scenario under load and check the result. Return stall seconds, commands per second, and facts.

    Raises AssertionError for the first violation.
    """
    with Load(deployment.cluster, lambda: [one.url for one in deployment.gateways], rate) as load:
        _wait(_BEFORE, load)
        seconds = act(deployment, load)
        _wait(_AFTER, load)
    deployment.settle()
    facts = asyncio.run(verdict(deployment, load))
    return seconds, (load.published + len(load.memories)) / load.seconds, facts


def _killed(deployment: Deployment, load: Load, victim: Node) -> float:
    theirs, began = victim.partitions() or {}, time.monotonic()
    victim.kill()
    seconds = _moving(deployment, load, theirs, victim, began)
    victim.start()
    return seconds


def _moving(deployment: Deployment, load: Load, theirs: dict[int, str], victim: Node, began: float) -> float:
    """Wait until the victim's peer has taken over its partitions, and a sequencer decides again."""
    (other,) = [node for node in deployment.nodes if node.role == victim.role and node is not victim]
    _until(
        lambda: theirs.keys() <= {n for n, how in (other.partitions() or {}).items() if how == "works"},
        load,
        f"the other {victim.role} does not take partitions {sorted(theirs)}",
    )
    if victim.role == "sequencer":
        _decided(load, theirs)
    return time.monotonic() - began


def _decided(load: Load, partitions: Iterable[int]) -> None:
    """Wait until every partition has decided a new command."""
    now = time.monotonic()
    _until(lambda: all(load.lately[partition] > now for partition in partitions), load, "a partition decides nothing")


def _until(there: Callable[[], bool], load: Load, otherwise: str, seconds: float = TIMEOUT) -> None:
    until(
        lambda: load.failures or there(), _LOOK, timeout=seconds, explain=lambda: f"{otherwise} after {seconds:.0f} s"
    )
    assert not load.failures, load.failures


def _wait(seconds: float, load: Load) -> None:
    time.sleep(seconds)
    assert not load.failures, load.failures
