"""Both example projections match the API, even after an erasure and an aborted transaction."""

import asyncio
import sqlite3
import subprocess
import sys
import uuid
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import pytest
from kafka import KafkaConsumer, TopicPartition

from mnemolog import Memory
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.topics import FACTS
from mnemolog.process.server_process import run_json
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.records import headers_of
from tests.support.examples import fill_in, read_programs, run_example
from tests.support.partition import Partition
from tests.support.sample_commands import add_memory, add_message, delete_conversation, delete_memory
from tests.support.system.gateways import Workers, gateway, surround
from tests.support.waiting import until

pytestmark = pytest.mark.system
AGENT = Path(__file__).parents[3] / "examples" / "faust_projection.py"


def read_copy(file):
    with closing(sqlite3.connect(file)) as database, suppress(sqlite3.OperationalError):
        return dict(database.execute("SELECT id, text FROM memories WHERE current"))


async def abort_a_fact(cluster):
    (fact,) = Partition().run(add_memory("never committed")).facts
    async with cluster.producer(transactional_id=cluster.prefix) as producer:
        await producer.begin_transaction()
        await producer.send_and_wait(cluster.topic(FACTS), fact.value, b"k", headers=headers_of(fact.headers))
        await producer.abort_transaction()


def count_uncommitted(cluster):
    """Return the agent's total commit lag, excluding the transaction marker at the end of each partition."""
    partitions = [TopicPartition(cluster.topic(FACTS), number) for number in range(cluster.partitions)]
    group = f"{cluster.prefix}memory-copy"
    with closing(KafkaConsumer(bootstrap_servers=cluster.servers, group_id=group, enable_auto_commit=False)) as client:
        return sum(max(end - 1 - (client.committed(tp) or 0), 0) for tp, end in client.end_offsets(partitions).items())


async def write_facts(cluster, facts, aborted=None):
    """Write each fact in its own transaction, so that it is followed by a marker."""
    async with cluster.producer(transactional_id=cluster.prefix) as producer:
        for fact in facts:
            await producer.begin_transaction()
            key, headers = fact.key.encode(), headers_of(fact.headers)
            await producer.send_and_wait(cluster.topic(FACTS), fact.value, key, headers=headers)
            await (producer.abort_transaction() if fact is aborted else producer.commit_transaction())


@contextmanager
def run_agent(program, folder):
    with subprocess.Popen([sys.executable, program, "worker"], cwd=folder) as agent:
        try:
            yield agent
        finally:
            agent.terminate()


def test_example_consumer_recovers_from_a_kill_and_commits_all_applied_facts(kafka, tmp_path, monkeypatch):
    """The second transaction is aborted, because Faust on its own skips only one offset gap per commit."""
    cluster = kafka.topics(1)
    surround(monkeypatch, cluster, "redis://127.0.0.1:1")
    monkeypatch.setenv("BROKER_SESSION_TIMEOUT", "10")  # Seconds until Kafka evicts the killed agent.
    partition, copy = Partition(), tmp_path / "memories.db"
    facts = [partition.run(add_memory(f"text {number}")).facts[0] for number in range(100)]
    ids = [fact.headers["ce_subject"] for fact in facts]
    asyncio.run(write_facts(cluster, facts, aborted=facts[1]))

    with run_agent(AGENT, tmp_path) as agent:
        until(lambda: read_copy(copy), timeout=180)
        agent.kill()

    asyncio.run(write_facts(cluster, partition.run(delete_memory(ids[0])).facts))
    with run_agent(AGENT, tmp_path):
        until(lambda: count_uncommitted(cluster) == 0, pause=1, timeout=180)
    assert read_copy(copy) == {ids[number]: f"text {number}" for number in range(2, 100)}


def test_an_agent_that_starts_before_the_topics_exist_waits_for_them(kafka, tmp_path, monkeypatch, capfd):
    cluster = Cluster(kafka.servers, prefix=f"early{uuid.uuid4().hex[:8]}.")
    surround(monkeypatch, cluster, "redis://127.0.0.1:1")

    def is_waiting():
        return "waiting for the topic" in "".join(capfd.readouterr())

    with run_agent(AGENT, tmp_path) as agent:
        until(is_waiting, pause=0.5, timeout=180)
        agent.terminate()
        assert agent.wait(60) == 0

    with run_agent(AGENT, tmp_path):
        until(is_waiting, pause=0.5, timeout=180)
        subprocess.run([Path(sys.executable).with_name("mnemolog"), "topics", "create"], check=True)
        asyncio.run(write_facts(cluster, Partition().run(add_memory("first")).facts))
        assert list(until(lambda: read_copy(tmp_path / "memories.db")).values()) == ["first"]


COUNTING_AGENT = """
import asyncio
from faust.transport.drivers.aiokafka import Consumer

async def seek_slowly(consumer, seek=Consumer.seek_to_committed):
    await asyncio.sleep(2)  # As on a busy machine: there is time for a fetch before the seek.
    return await seek(consumer)

Consumer.seek_to_committed = seek_slowly
counts = app.Table("counts", default=int, partitions=1)

@app.agent(facts)
async def count(stream):
    async for fact in stream:
        if Path("broken").exists():
            raise OSError("the disk is full")
        counts[fact.tenant] += 1
        Path("count").write_text(str(counts[fact.tenant]))

app.main()
"""


def test_faust_table_counts_each_fact_once_across_restarts_and_failures(kafka, tmp_path):
    """A counting agent runs alongside the documented one. Neither receives tombstones or foreign records."""
    cluster = kafka.topics(1)
    _, program = read_programs("kafka/consuming.md")
    address = f'"{cluster.prefix}memory-copy", {cluster.servers!r}, topic_prefix={cluster.prefix!r}'
    program = fill_in(program, {'"archive", "localhost:9092"': address, "app.main()": COUNTING_AGENT})
    (tmp_path / "archive.py").write_text(program)

    partition = Partition()
    facts = [partition.run(add_message(f"text {number}")).facts[0] for number in range(20)]
    asyncio.run(write_facts(cluster, [FactRecord("stray", {}, b"{}"), *facts]))
    with run_agent("archive.py", tmp_path):
        until(lambda: len(list(tmp_path.glob("*.txt"))) == 20, timeout=180)
        until(lambda: (tmp_path / "count").read_text() == "20")
    assert count_uncommitted(cluster) == 0

    erasure = partition.run(delete_conversation()).facts
    asyncio.run(write_facts(cluster, [*erasure, FactRecord(facts[0].key, {}, None)]))
    (tmp_path / "broken").touch()
    with run_agent("archive.py", tmp_path) as agent:
        assert agent.wait(120) == 1

    (tmp_path / "broken").unlink()
    with run_agent("archive.py", tmp_path):
        until(lambda: count_uncommitted(cluster) == 0, pause=1, timeout=180)
    assert (tmp_path / "count").read_text() == "21"
    assert not list(tmp_path.glob("*.txt"))


FAILING_AGENT = """
import asyncio, sys
from mnemolog.faust_app import create_app

app, facts = create_app({group!r}, {cluster.servers!r}, topic_prefix={cluster.prefix!r})

def check(item):
    if "text 25" in repr(item):
        {failure}
    return True

@app.agent(facts)
async def copy(stream):
    try:
        async for item in {loop}:
            await app.consumer.commit()
            check(item)
    finally:
        for _ in range(5):  # A slow cleanup, into which commits fall.
            await asyncio.sleep(0.1)
            await app.consumer.commit()

app.main()
"""


@pytest.mark.parametrize(
    ("loop", "failure", "status"),
    [
        ("stream", "sys.exit(3)", 3),
        ("stream.enumerate()", "raise asyncio.CancelledError", 1),
        ("stream.take(10, within=1)", "raise OSError", 1),
        ("stream.filter(check).take(10, within=1)", "raise OSError", 1),
    ],
)
def test_worker_exits_on_agent_failure_and_commits_only_earlier_facts(kafka, tmp_path, loop, failure, status):
    cluster = kafka.topics(1)
    partition = Partition()
    asyncio.run(write_facts(cluster, [partition.run(add_memory(f"text {number}")).facts[0] for number in range(40)]))
    program = FAILING_AGENT.format(group=f"{cluster.prefix}memory-copy", cluster=cluster, loop=loop, failure=failure)
    (tmp_path / "agent.py").write_text(program)

    worker = subprocess.run([sys.executable, "agent.py", "worker"], cwd=tmp_path, timeout=120, check=False)

    assert worker.returncode == status
    assert 25 >= 40 - count_uncommitted(cluster) // 2 > 1  # Each fact and its marker use two offsets.


def test_both_example_consumers_track_updates_and_erasures_across_restarts(kafka, redis, tmp_path, monkeypatch):
    cluster = kafka.topics(2)
    asyncio.run(abort_a_fact(cluster))
    surround(monkeypatch, cluster, redis.url)
    by_agent, by_feed = tmp_path / "memories.db", tmp_path / "feed.db"
    with ExitStack() as stack:
        stack.enter_context(Workers(cluster, redis.url))
        url = stack.enter_context(gateway(tmp_path / "gateway", cluster, redis.url)).wait_ready().url
        token = run_json("tokens", "create", "--tenant", "acme", "--role", "program", "--role", "auditor")["token"]
        monkeypatch.setenv("MNEMOLOG_TOKEN", token)
        memory = stack.enter_context(Memory(url, token=token))

        def compare(expected):
            with run_agent(AGENT, tmp_path) as agent:
                until(lambda: read_copy(by_agent) == expected or agent.poll() is not None, pause=0.2)
            assert agent.returncode == 0
            run_example("follow_changes.py", url, str(by_feed))
            assert read_copy(by_agent) == read_copy(by_feed) == expected

        ids = [memory.add(f"text {n}", user=f"person {n}").id for n in range(4)]
        compare({identifier: f"text {n}" for n, identifier in enumerate(ids)})
        memory.delete(ids[0])
        memory.update(ids[1], text="changed")
        memory.update(ids[2], metadata={"only": "this"})
        later = memory.add("after the tombstone", user="person 0").id
        compare({ids[1]: "changed", ids[2]: "text 2", ids[3]: "text 3", later: "after the tombstone"})
    assert b"text 0" not in by_agent.read_bytes() + by_feed.read_bytes()
