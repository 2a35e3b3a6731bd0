"""Facts compressed with zstd are readable by every reader, and are removed from the files when erased."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import uuid
from contextlib import ExitStack, suppress
from dataclasses import replace

import pytest
from kafka.record import MemoryRecords

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.cluster.topic_settings import TopicWatch
from mnemolog.domain.values.records import START, FactRecord, Transaction
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.topics import FACTS, TOPICS
from mnemolog.process.server_process import ServerProcess
from mnemolog.settings.settings import BadConfiguration
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support import sample_commands
from tests.support.examples import fill_in, read_programs
from tests.support.killing.processes import TIMEOUT, Deployment, Node
from tests.support.system.sequencers import Sequencers, story
from tests.support.waiting import until

pytestmark = pytest.mark.system
ZSTD = 4
"""The codec id of zstd in a Kafka record batch."""


def read_segments(kafka, cluster):
    """Return the codec and value of each fact in the broker's files, using another client's parser."""
    if kafka.broker is None:
        pytest.skip("the files of a Kafka named in the environment cannot be read")
    records = []
    for path in kafka.broker.folder.glob(f"data/{cluster.topic(FACTS)}-*/*.log"):
        with suppress(FileNotFoundError):  # The log cleaner may rename the segment.
            batches = MemoryRecords(path.read_bytes())
            while (batch := batches.next_batch()) is not None:
                if not batch.is_control_batch:
                    records += [(batch.compression_type, record.value or b"") for record in batch]
    return records


def test_only_the_facts_are_compressed_and_all_checks_pass(kafka):
    cluster = kafka.topics(1, compression="zstd")

    def run(verb, **options):
        return kafka.command(verb, partitions=1, prefix=cluster.prefix, **options)

    codecs = {topic["name"]: topic["settings"]["compression.type"] for topic in json.loads(run("show", json=True)[1])}
    assert codecs == {cluster.topic(topic.name): "zstd" if topic.name == FACTS else "uncompressed" for topic in TOPICS}
    assert run("check") == run("check", compression="zstd") == (0, "6 topics are as declared\n")
    advice = run("create", compression="uncompressed")[1]
    assert "memory.facts: compression.type is zstd, recommended uncompressed" in advice
    with pytest.raises(BadConfiguration, match="specify only one"):
        run("create", compression="zstd", accept=["compression.type"])
    watch = TopicWatch(cluster, [FACTS])
    for _ in range(2):
        asyncio.run(watch.check())
    assert not watch.changes


def test_workers_gateway_audit_and_the_manuals_consumer_read_compressed_facts(kafka, redis, tmp_path, monkeypatch):
    cluster = Cluster(kafka.servers, 1, f"t{uuid.uuid4().hex[:8]}.")
    environment = Deployment(kafka, redis, tmp_path, (), partitions="1", topic_prefix=cluster.prefix).environment
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    assert main(["topics", "create", "--compression", "zstd"]) == 0
    program, _with_faust = read_programs("kafka/consuming.md")
    program = fill_in(program, {"localhost:9092": cluster.servers, FACTS: cluster.topic(FACTS)})
    with ExitStack() as running:
        worker = Node("all", tmp_path / "worker", environment)
        worker.start()
        running.callback(worker.stop)
        until(worker.has_share, timeout=TIMEOUT)
        gateway = ServerProcess(tmp_path / "gateway", "--no-auth", environment=environment)
        running.callback(gateway.stop)
        memory = running.enter_context(Memory(gateway.wait_ready(TIMEOUT).url))
        consumer = running.enter_context(
            subprocess.Popen([sys.executable, "-uc", program], stdout=subprocess.PIPE, text=True)
        )
        running.callback(consumer.terminate)

        memory.add("Ann likes tea.", user="ann")
        assert "Ann likes tea." in consumer.stdout.readline()
        entry = memory.add("Ann rows on Sundays.", user="ann")
        assert [hit.id for hit in memory.search("rows on Sundays", user="ann")][:1] == [entry.id]
        assert "Ann rows on Sundays." in repr(memory.history(entry.id))
        assert consumer.stdout.readline() == f"keep {entry.id} ann Ann rows on Sundays.\n"
        memory.delete(entry.id)
        assert entry.id in consumer.stdout.readline()
        assert main(["audit", "verify", "--jobs", "1"]) == 0
        assert main(["audit", "sign", "--key", "audit.key", "--heads", "heads"]) == 0
        assert main(["audit", "prove-erasure", entry.id, "--key", "audit.key", "--out", "receipt.json"]) == 1
    left = json.loads((tmp_path / "receipt.json").read_bytes())["left"]
    assert (left["log"], left["views"]) == (1, 0), "the proof finds the fact that waits for the cleaner"
    assert {codec for codec, _ in read_segments(kafka, cluster)} == {ZSTD}


@pytest.fixture
def compacting(kafka):
    short = {"segment.ms": "500", "min.compaction.lag.ms": "0", "max.compaction.lag.ms": "500"}
    return replace(kafka.topics(1, {FACTS: {**short, "compression.type": "zstd"}}), poll=0.02, fetch_wait=20)


@story
async def test_guarantee_7_compaction_removes_an_erased_fact_from_its_compressed_batch(kafka, compacting, tmp_path):
    def holds(text):
        return any(text.encode() in value for _, value in read_segments(kafka, compacting))

    async with Sequencers(compacting, tmp_path) as running:
        outcome = await running.tell(sample_commands.add_messages("the first stays", "a secret", "the last stays"))
        assert holds("a secret")
        await running.tell(sample_commands.delete_message(own_id(outcome.result.facts[1].subject)))
        async with asyncio.timeout(60):
            while holds("a secret") or not holds("the last stays"):
                await asyncio.sleep(0.5)
                await running.each[0].write_control_record()
        facts = await running.facts()
    async with Sequencers(compacting, tmp_path) as again:
        outcome = await again.tell(sample_commands.add_message("one more"))
    assert outcome.result.facts[0].version == 4
    assert sum(b" stays" in (fact.value or b"") for fact in facts) == 2


def test_fetch_limits_the_number_of_decompressed_records(kafka):
    """Sixty 1 MB facts compress well enough to fit into a single fetch."""
    cluster = kafka.topics(1, compression="zstd")
    facts = tuple(FactRecord(f"acme/memory/m@{version}", {}, b"x" * 1_000_000) for version in range(60))

    async def read_all():
        log = KafkaLog(cluster)
        try:
            await log.take(0)
            await log.commit(0, Transaction(START, "", control=False, facts=facts))
            keys, most_fetched = [], 0
            while len(keys) < len(facts):
                keys += [record.key for record in await log.facts(0, len(keys), 1_000)]
                most_fetched = max(most_fetched, len(log._readers[FACTS, 0]._fetched))
            return keys, most_fetched
        finally:
            await log.close()

    keys, most_fetched = asyncio.run(read_all())
    assert keys == [fact.key for fact in facts]
    assert most_fetched <= 34
