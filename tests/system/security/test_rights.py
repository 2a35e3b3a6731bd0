"""Run every role on a deny-by-default Kafka, with exactly the ACLs from docs/kafka/security.md."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, closing
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
from kafka import KafkaProducer
from kafka.admin import (
    ACL,
    ACLOperation,
    ACLPermissionType,
    ACLResourcePatternType,
    KafkaAdminClient,
    ResourcePattern,
    ResourceType,
)

from deploy.stack.kafka import free_port
from mnemolog import MemoryEvent
from mnemolog.cluster.qdrant import group
from mnemolog.cluster.role import MonitoredWork, WorkerRole
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.topics import FACTS
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.producers import NotAllowed, Publisher, TopicMissing
from mnemolog.settings.settings import Settings
from mnemolog.settings.tls import kafka_options
from mnemolog.workers.hosting.assignment import Assignment
from mnemolog.workers.inbox.offsets import has_inbox, wait_forwarded
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.publishing import inbox_event
from tests.support.secured import PASSWORDS, USER, Secured
from tests.support.system.sequencers import everything
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]
PAGE = Path(__file__).parents[3] / "docs" / "kafka/security.md"
ROW = re.compile(r"^\| (\w+) \| (topic|group|transactional id) (\S+) \| ([\w, ]+) \|$", re.MULTILINE)
TYPES = {
    "topic": ResourceType.TOPIC,
    "group": ResourceType.GROUP,
    "transactional id": ResourceType.TRANSACTIONAL_ID,
}
MEMORIES = 600
"""More updates to one memory than can be erased in a single step."""


def rules(prefix: str) -> list[ACL]:
    """Return the documented ACLs for topics with the given prefix."""
    found = []
    for role, kind, name, operations in ROW.findall(PAGE.read_text("utf-8")):
        how = ACLResourcePatternType.PREFIXED if name.endswith("*") else ACLResourcePatternType.LITERAL
        pattern = ResourcePattern(TYPES[kind], prefix + name.rstrip("*"), how)
        for operation in operations.split(", "):
            named = ACLOperation[re.sub(r"(?<=[a-z])(?=[A-Z])", "_", operation).upper()]
            found.append(ACL(f"User:{role}", "*", named, ACLPermissionType.ALLOW, pattern))
    return found


class Roles:
    """Starts processes that each log in to Kafka with their own role."""

    def __init__(self, secured: Secured, cluster: Cluster, folder: Path, stack: ExitStack) -> None:
        self.secured, self.cluster, self.folder, self.stack = secured, cluster, folder, stack

    def settings(self, role: str) -> dict[str, object]:
        return {
            **self.secured.settings,
            "kafka": self.cluster.servers,
            "topic_prefix": self.cluster.prefix,
            "kafka_user": role,
            "kafka_sasl": "PLAIN",
            "kafka_password": PASSWORDS[role],
            "model": "hashing",
            "extract_url": "http://127.0.0.1:1/v1",  # never called, because no session is due
            "extract_model": "none",
        }

    def start(self, role: str, *command: str) -> Path:
        """Start a process, and return the path of its log."""
        log, file = self.folder / f"{role}.log", self.folder / f"{role}.toml"
        file.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in self.settings(role).items()))
        arguments = [*command, "--config", str(file), "--data", str(self.folder / role)]
        with log.open("wb") as out:
            process = subprocess.Popen(
                [sys.executable, "-m", "mnemolog.runtime.cli", *arguments], stdout=out, stderr=out
            )
        self.stack.callback(process.wait)
        self.stack.callback(process.terminate)
        return log

    def options(self, role: str) -> dict[str, object]:
        """Return the connection options for a publisher with this role."""
        return dict(kafka_options(Settings(**self.settings(role))))  # type: ignore[arg-type]


@pytest.fixture
def roles(secured: Secured, tmp_path: Path) -> Iterator[Roles]:
    """Return single-partition topics with the documented ACLs, and no running processes."""
    cluster = secured.kafka.topics(1)
    admin = KafkaAdminClient(bootstrap_servers=cluster.servers, **cluster.options)
    try:
        assert not admin.create_acls(rules(cluster.prefix))["failed"]
    finally:
        admin.close()
    with ExitStack() as stack:
        yield Roles(secured, cluster, tmp_path, stack)


def test_the_documented_acls_suffice_for_every_role(roles: Roles) -> None:
    """Covers deciding, outcomes, projection, retention and a large erasure."""
    logs = [
        roles.start(role, "worker", role) for role in ("sequencer", "projector", "retention", "extraction", "router")
    ]
    port = free_port()
    logs.append(roles.start("gateway", "serve", "--runtime", "kafka", "--no-auth", "--port", str(port)))
    given = roles.options("agent")
    names = {"tenant": "acme", "actor": "agent/x", "topic_prefix": roles.cluster.prefix}
    with Publisher(roles.cluster.servers, **names, inbox=False, **roles.options("direct")) as direct:
        added = direct.outcome(direct.publish(MemoryEvent(agent="a", user="i", text="text 0")), 120)
    with Publisher(roles.cluster.servers, **names, **given) as agent:
        with pytest.raises(NotAllowed, match=r"memory\.commands"):
            agent.set_retention(memory_days=1)
        assert isinstance(added.result, Accepted)
        memory = own_id(added.result.facts[0].stream)
        last = [agent.update_memory(memory_id=memory, content=f"text {n}") for n in range(MEMORIES)][-1]
        agent.outcome(last, 120)
        agent.outcome(agent.delete_memory(memory_id=memory), 120)
    where = replace(roles.cluster, options=roles.options("auditor"))
    until(lambda: asyncio.run(texts(where)) == 0, pause=1.0)
    url = f"http://127.0.0.1:{port}/v1/memories"
    new = {"agentID": "a", "invokerID": "i", "content": "by the gateway"}
    until(lambda: httpx.get(url.replace("/v1/memories", "/health/live")).is_success, pause=0.5)
    assert httpx.post(url, json=new, timeout=60).status_code == 201
    assert httpx.get(url, params={"$filter": "agentID eq 'a' and invokerID eq 'i'"}, timeout=60).is_success
    until(lambda: "mnemolog.extraction works on partitions [0]" in logs[3].read_text(), pause=0.5)
    with closing(KafkaProducer(bootstrap_servers=roles.cluster.servers, **given)) as producer:
        for value in (b"unreadable", inbox_event("1")):
            producer.send(roles.cluster.topic("memory.inbox"), value).get(60)
    for role in ("gateway", "retention"):
        own = replace(roles.cluster, options=roles.options(role))
        assert asyncio.run(has_inbox(own))
        asyncio.run(wait_forwarded(own, 120))
    for role, readable in (("sequencer", False), ("gateway", False), (USER, True)):  # No role raises an error.
        assert bool(asyncio.run(read_dead_letters(replace(roles.cluster, options=roles.options(role))))) is readable
    roles.stack.close()  # stopping makes the gateway flush its usage log
    for log in logs:
        assert "AuthorizationFailed" not in log.read_text()


def test_the_documented_acls_suffice_for_the_vectors_worker(roles: Roles) -> None:
    """Uses the worker's real Kafka connection, without Qdrant."""
    settings = Settings(**roles.settings("vectors"))  # type: ignore[arg-type]
    read = list[int]()

    @asynccontextmanager
    async def opened(_: Settings, log: KafkaLog, share: Assignment) -> AsyncIterator[MonitoredWork]:
        async def work(condition: PartitionHealth) -> None:
            read.append(await log.end(condition.partition))
            assert not await log.facts(condition.partition, 0, 1)
            await share.stop()

        yield work

    asyncio.run(WorkerRole(settings, "vectors", FACTS, opened, group(settings)).run())
    assert read == [0]


async def read_dead_letters(cluster: Cluster) -> set[str]:
    log = KafkaLog(cluster)
    try:
        return await log.find_dead_letters(0)
    finally:
        await log.close()


async def texts(cluster: Cluster) -> int:
    """Count the facts that still contain a text, reading the log as an auditor."""
    log = KafkaLog(cluster)
    try:
        newest = {record.key: record.value for record in await everything(log, "facts", 0)}
    finally:
        await log.close()
    return sum(value is not None and b"text " in value for value in newest.values())


def test_a_publisher_without_an_acl_is_rejected(roles: Roles) -> None:
    """This proves that the broker enforces ACLs, which the other tests rely on."""
    with pytest.raises((NotAllowed, TopicMissing), match="ACL"):
        Publisher(
            roles.cluster.servers, tenant="acme", actor="agent/x", topic_prefix="other.", **roles.options("agent")
        )
