"""`mnemolog topics` on real Kafka creates and checks topics, and never changes them silently."""

from __future__ import annotations

import asyncio
import json
import shlex
import uuid
from contextlib import asynccontextmanager, closing

import pytest
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.admin import client as admin_client
from aiokafka.protocol.metadata import MetadataRequest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer

from mnemolog import MemoryEvent, Publisher
from mnemolog.cli.main import main
from mnemolog.cluster import role
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import COMMANDS, FACTS, INBOX, TOPICS
from mnemolog.producers import PublishError
from mnemolog.settings.settings import BadConfiguration, Settings
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.log.kafka.topics import inspect
from tests.support.brokers import Kafka
from tests.support.waiting import until, until_async

pytestmark = pytest.mark.system


@pytest.fixture
def prefix() -> str:
    """Return an unused topic prefix."""
    return f"t{uuid.uuid4().hex[:8]}."


def test_the_check_passes_once_the_topics_are_created(kafka: Kafka, prefix: str) -> None:
    code, said = kafka.command("check", partitions=2, prefix=prefix)
    assert (code, said.count("is missing")) == (1, len(TOPICS))
    code, said = kafka.command("create", partitions=2, prefix=prefix)
    assert (code, said.count("created")) == (0, len(TOPICS))
    assert kafka.command("check", partitions=2, prefix=prefix) == (0, "6 topics are as declared\n")
    code, said = kafka.command("create", partitions=2, prefix=prefix)
    assert (code, said.count("is there, as declared")) == (0, len(TOPICS))


def test_create_does_not_change_an_existing_topic(kafka: Kafka, prefix: str) -> None:
    """`topics create` reports how the existing topic differs, and creates the missing ones."""

    async def made_by_hand() -> None:
        admin = AIOKafkaAdminClient(bootstrap_servers=kafka.servers)
        await admin.start()
        await admin.create_topics([NewTopic(f"{prefix}memory.facts", 1, 1, None, {"cleanup.policy": "delete"})])
        await admin.close()

    asyncio.run(made_by_hand())
    code, said = kafka.command("create", partitions=2, prefix=prefix)
    assert code == 1
    facts = [line for line in said.splitlines() if "memory.facts" in line and "it was not changed" in line]
    assert f"{prefix}memory.facts: cleanup.policy is delete, expected compact; it was not changed" in facts
    assert f"{prefix}memory.facts: has 1 partition, MNEMOLOG_PARTITIONS says 2; it was not changed" in facts
    code, said = kafka.command("check", partitions=2, prefix=prefix, json=True)
    assert code == 1
    differences = json.loads(said)["differences"]
    assert len(differences) == len(facts)
    assert all("memory.facts" in line for line in differences)


def test_checking_a_topic_does_not_create_it(kafka: Kafka, prefix: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """By default, Kafka creates any topic that a client mentions."""
    monkeypatch.setattr(admin_client, "MetadataRequest", MetadataRequest)  # the unpatched client
    for _ in range(2):
        code, said = kafka.command("check", partitions=4, prefix=prefix)
        assert (code, said.count("is missing")) == (1, len(TOPICS))
    code, said = kafka.command("create", partitions=4, prefix=prefix)
    assert (code, said.count("created")) == (0, len(TOPICS)), said


def test_a_running_client_does_not_recreate_a_deleted_topic(kafka: Kafka, prefix: str) -> None:
    """Otherwise, deleted topics would reappear with one partition and the wrong settings."""

    async def named() -> list[str]:
        client = Cluster(kafka.servers).consumer()
        await client.start()
        client.subscribe([f"{prefix}memory.facts"])
        await client.getmany(timeout_ms=500)
        found = await client.topics()
        await client.stop()
        return [name for name in found if name.startswith(prefix)]

    assert asyncio.run(named()) == []


@pytest.mark.parametrize(
    ("topic", "setting"),
    [("memory.facts", {"cleanup.policy": "delete"}), ("memory.commands", {"cleanup.policy": "compact"})],
)
def test_no_worker_starts_on_topics_that_would_lose_data(kafka: Kafka, topic: str, setting: dict[str, str]) -> None:
    """The wrong cleanup policy would delete facts after a week, or compact away commands that share a slot."""
    where = kafka.topics(2, {topic: {"message.timestamp.type": "LogAppendTime", **setting}})

    async def started() -> None:
        log = KafkaLog(where)
        try:
            await log.start()
        finally:
            await log.close()

    with pytest.raises(Unavailable, match=f"{topic} would lose .* cleanup.policy is {setting['cleanup.policy']}"):
        asyncio.run(started())


def change_settings(servers, topic, changes):
    """Apply changes such as "a=1,b=2" and keep the other settings, as `kafka-configs.sh` does."""
    pairs = [change.split("=") for change in changes.split(",")]
    entries = [ConfigEntry(*pair, incremental_operation=AlterConfigOpType.SET) for pair in pairs]
    admin, resource = (
        AdminClient({"bootstrap.servers": servers}),
        ConfigResource("topic", topic, incremental_configs=entries),
    )
    admin.incremental_alter_configs([resource])[resource].result()
    until(lambda: admin.describe_configs([resource])[resource].result()[pairs[0][0]].value == pairs[0][1])


def run_repair(message):
    words = shlex.split(message[message.index("kafka-configs.sh") :].splitlines()[0])
    options = ("--bootstrap-server", "--entity-name", "--add-config")
    change_settings(*(words[words.index(option) + 1] for option in options))


def test_guarantee_9_a_lossy_topic_is_refused_until_the_printed_command_has_been_run(kafka):
    cluster = kafka.topics(1)
    unclean = "unclean.leader.election.enable=true"
    for topic, changes in [
        (FACTS, unclean),
        (COMMANDS, f"retention.ms=3600000,{unclean}"),
        (INBOX, "retention.bytes=1000000,retention.ms=60000"),
    ]:
        change_settings(kafka.servers, cluster.topic(topic), changes)
        with pytest.raises(Unavailable, match="would lose") as refusal:
            asyncio.run(inspect(cluster, frozenset({topic})))
        code, output = kafka.command("check", partitions=1, prefix=cluster.prefix, accept=["retention.ms"])
        assert code == 1

        run_repair(output if topic == INBOX else str(refusal.value))
        until(lambda: kafka.command("check", partitions=1, prefix=cluster.prefix)[0] == 0)
        asyncio.run(inspect(cluster, frozenset({topic})))


@pytest.mark.parametrize(("name", "read", "written"), [("sequencer", COMMANDS, FACTS), ("router", INBOX, COMMANDS)])
def test_guarantee_9_a_running_worker_drains_a_lossy_topic_but_does_not_write_to_one(
    kafka, monkeypatch, name, read, written
):
    monkeypatch.setattr(role, "_CHECK_SECONDS", 0.2)
    monkeypatch.setattr(role, "_STOPPED_SECONDS", 0.2)
    cluster = kafka.topics(1)
    runs = []

    async def work(_condition):
        runs.append(asyncio.current_task())
        await asyncio.Event().wait()

    @asynccontextmanager
    async def open_work(*_):
        yield work

    async def change_topics():
        settings = Settings(kafka=kafka.servers, partitions=1, topic_prefix=cluster.prefix)
        worker = role.WorkerRole(settings, name, read, open_work)
        running = asyncio.create_task(worker.run())
        await until_async(lambda: runs)
        await asyncio.to_thread(change_settings, kafka.servers, cluster.topic(read), "retention.ms=60000")
        await until_async(lambda: worker.changed_settings)
        await worker._check_topics(0)

        unclean = "unclean.leader.election.enable=true"
        await asyncio.to_thread(change_settings, kafka.servers, cluster.topic(written), unclean)
        reason = await until_async(lambda: worker.conditions()[0].waiting, accept=lambda text: "would lose" in text)
        assert [run.cancelled() for run in runs] == [True]

        await asyncio.to_thread(run_repair, reason)
        await until_async(lambda: len(runs) == 2)
        await worker.stop()
        await running

    asyncio.run(change_topics())


def test_no_worker_starts_without_its_topics(kafka: Kafka, prefix: str) -> None:
    with pytest.raises(Unavailable, match=f"^[^;]*no topic [^;]*{prefix}memory.facts[^;]*mnemolog topics create[^;]*$"):
        asyncio.run(KafkaLog(Cluster(kafka.servers, 2, prefix)).start())


def test_optional_settings_can_be_skipped_by_name(kafka: Kafka, prefix: str) -> None:
    """Skipping a setting prints its consequences. Settings that prevent data loss cannot be skipped."""
    accepted = ["compression.type", "min.cleanable.dirty.ratio"]
    code, said = kafka.command("create", partitions=1, prefix=prefix, accept=accepted)
    assert code == 0
    assert f"{prefix}memory.facts: min.cleanable.dirty.ratio is 0.5, recommended 0.1: what is erased may stay" in said
    assert f"{prefix}memory.outcomes: compression.type is " in said
    assert kafka.command("check", partitions=1, prefix=prefix, accept=accepted)[0] == 0
    assert kafka.command("check", partitions=1, prefix=prefix)[0] == 1
    with pytest.raises(BadConfiguration, match="records would be lost"):
        kafka.command("check", partitions=1, prefix=prefix, accept=["cleanup.policy"])
    with pytest.raises(BadConfiguration, match="not a setting that mnemolog requires"):
        kafka.command("check", partitions=1, prefix=prefix, accept=["typo"])


def test_check_verifies_replication_only_when_requested(kafka: Kafka, prefix: str) -> None:
    """Replication is checked only with options such as `--replication 3 --min-insync 2`."""
    kafka.command("create", partitions=1, prefix=prefix, replication=1)
    assert kafka.command("check", partitions=1, prefix=prefix)[0] == 0
    code, said = kafka.command("check", partitions=1, prefix=prefix, replication=3, min_insync=2)
    assert code == 1
    assert said.count("has 1 replica, expected 3") == said.count("min.insync.replicas is 1, expected 2") == len(TOPICS)


def test_the_command_line_reads_options_and_variables(
    kafka: Kafka, prefix: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("MNEMOLOG_TOPIC_PREFIX", prefix)
    assert main(["topics", "create"]) == 2
    assert "MNEMOLOG_KAFKA" in capsys.readouterr().err
    monkeypatch.setenv("MNEMOLOG_KAFKA", kafka.servers)
    assert main(["topics", "create", "--partitions", "3"]) == 2
    assert "power of two" in capsys.readouterr().err
    assert main(["topics", "create", "--partitions", "2"]) == 0
    assert main(["topics", "check", "--partitions", "4"]) == 1
    capsys.readouterr()
    assert main(["topics", "show", "--json"]) == 0
    shown = {topic["name"]: topic for topic in json.loads(capsys.readouterr().out)}
    assert shown[f"{prefix}memory.facts"]["partitions"] == 2
    assert shown[f"{prefix}memory.facts"]["settings"]["cleanup.policy"] == "compact"
    assert main(["topics", "show", "--kafka", "127.0.0.1:1"]) == 1
    assert "127.0.0.1:1" in capsys.readouterr().err


def list_topics(kafka):
    with closing(KafkaAdminClient(bootstrap_servers=kafka.servers)) as admin:
        return admin.list_topics()


def create_without_settings(kafka, name, partitions=1):
    asyncio.run(kafka._create([NewTopic(name, partitions, 1)]))
    until(lambda: name in list_topics(kafka))


def test_create_repairs_a_topic_that_an_early_consumer_created(kafka, prefix):
    facts = f"{prefix}memory.facts"
    with closing(KafkaConsumer(facts, bootstrap_servers=kafka.servers)) as consumer:
        until(lambda: consumer.poll(200) is None or facts in list_topics(kafka))
        code, output = kafka.command("create", partitions=4, prefix=prefix)
    assert code == 0
    assert f"{facts}: repaired" in output
    assert kafka.command("check", partitions=4, prefix=prefix) == (0, "6 topics are as declared\n")


def test_create_does_not_repair_a_topic_with_records(kafka, prefix):
    commands = f"{prefix}memory.commands"
    create_without_settings(kafka, commands)
    with closing(KafkaProducer(bootstrap_servers=kafka.servers)) as producer:
        producer.send(commands, b"{}").get(60)
    code, output = kafka.command("create", partitions=4, prefix=prefix)
    assert code == 1
    assert "could not be repaired: records have been written to it" in output
    assert f"{commands}: has 1 partition, MNEMOLOG_PARTITIONS says 4; it was not changed" in output


@pytest.mark.parametrize(
    ("partitions", "replication", "reason"), [(4, 0, "cannot remove partitions"), (1, 3, "replication factor")]
)
def test_create_explains_why_an_empty_topic_must_be_deleted(kafka, prefix, partitions, replication, reason):
    for topic in TOPICS:
        create_without_settings(kafka, prefix + topic.name, partitions)
    code, output = kafka.command("create", partitions=2, prefix=prefix, replication=replication)
    (line,) = [line for line in output.splitlines() if line.startswith(f"{prefix}memory.facts: has the broker's")]
    assert code == 1
    assert reason in line
    assert "delete it" in line


def test_a_mistyped_partition_count_does_not_enlarge_unused_topics(kafka, prefix):
    kafka.command("create", partitions=2, prefix=prefix)
    code, output = kafka.command("create", partitions=4, prefix=prefix)
    assert code == 1
    assert "repaired" not in output
    assert kafka.command("check", partitions=2, prefix=prefix)[0] == 0


@pytest.mark.parametrize("topic", ["memory.commands", "memory.inbox"])
def test_a_running_publisher_does_not_recreate_a_deleted_topic(kafka, topic):
    cluster = kafka.topics(1)
    name = cluster.topic(topic)
    options = {"delivery_timeout_ms": 3_000, "request_timeout_ms": 2_000, "inbox": topic == "memory.inbox"}
    publisher = Publisher(kafka.servers, tenant="acme", actor="agent/shop", topic_prefix=cluster.prefix, **options)
    publisher.publish(MemoryEvent(user="ann", text="Likes tea."))
    publisher.flush()
    with closing(KafkaAdminClient(bootstrap_servers=kafka.servers)) as admin:
        admin.delete_topics([name])
    until(lambda: name not in list_topics(kafka))

    with pytest.raises(PublishError), publisher:
        publisher.publish(MemoryEvent(user="ann", text="Likes coffee."))
    assert name not in list_topics(kafka)
