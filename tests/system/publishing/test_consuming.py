"""The two example projections end with what the API shows, also after an erasure and an aborted transaction."""

import asyncio
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from kafka import KafkaConsumer, TopicPartition

from mnemolog import Memory
from mnemolog.domain.values.topics import FACTS
from mnemolog.process.server_process import run_json
from mnemolog.workers.log.kafka_records import headers_of
from tests.support.examples import run_example
from tests.support.partition import Partition
from tests.support.sample_commands import add_memory
from tests.support.system.gateways import Workers, gateway, surround
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]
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
    """Return how many offsets the agent's commits are behind, without the marker that ends each partition."""
    partitions = [TopicPartition(cluster.topic(FACTS), number) for number in range(cluster.partitions)]
    group = f"{cluster.prefix}memory-copy"
    with closing(KafkaConsumer(bootstrap_servers=cluster.servers, group_id=group, enable_auto_commit=False)) as client:
        return sum(max(end - 1 - (client.committed(tp) or 0), 0) for tp, end in client.end_offsets(partitions).items())


def test_the_agent_commits_all_that_it_has_applied(kafka, tmp_path, monkeypatch):
    """A marker follows each fact, and an aborted transaction the first. Faust alone passes one gap with each commit."""
    cluster = kafka.topics(1)
    surround(monkeypatch, cluster, "redis://127.0.0.1:1")

    async def write_facts():
        partition = Partition()
        async with cluster.producer(transactional_id=cluster.prefix) as producer:
            for number in range(200):
                (fact,) = partition.run(add_memory(f"text {number}")).facts
                await producer.begin_transaction()
                key, headers = fact.key.encode(), headers_of(fact.headers)
                await producer.send_and_wait(cluster.topic(FACTS), fact.value, key, headers=headers)
                await (producer.abort_transaction() if number == 1 else producer.commit_transaction())

    asyncio.run(write_facts())
    with subprocess.Popen([sys.executable, AGENT, "worker"], cwd=tmp_path) as agent:
        try:
            until(lambda: len(read_copy(tmp_path / "memories.db") or ()) == 199, pause=0.2, timeout=180)
            until(lambda: count_uncommitted(cluster) == 0, pause=1)
        finally:
            agent.terminate()


def test_both_copies_follow_changes_and_erasures_across_a_restart(kafka, redis, tmp_path, monkeypatch):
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
            with subprocess.Popen([sys.executable, AGENT, "worker"], cwd=tmp_path) as agent:
                try:
                    until(lambda: read_copy(by_agent) == expected or agent.poll() is not None, pause=0.2)
                finally:
                    agent.terminate()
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
