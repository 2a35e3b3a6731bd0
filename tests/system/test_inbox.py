"""The inbox on a real Kafka, filled by a producer with its default settings."""

import asyncio
import json
from contextlib import closing
from dataclasses import replace

import pytest
from aiokafka.conn import AIOKafkaConnection
from aiokafka.errors import GroupLoadInProgressError, NotCoordinatorForGroupError
from aiokafka.protocol.commit import OffsetFetchRequest
from aiokafka.protocol.metadata import MetadataRequest
from kafka import KafkaAdminClient, KafkaProducer

from mnemolog.cli.main import main
from mnemolog.domain.codec import encode_command
from mnemolog.domain.integrity.signatures import signed_headers
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.times import DAY, to_text
from mnemolog.domain.values.topics import INBOX
from mnemolog.process.clock import now
from mnemolog.server.command_signing import Signatory
from mnemolog.settings.settings import Settings
from mnemolog.workers.inbox.offsets import forwarded_offsets, wait_forwarded
from mnemolog.workers.inbox.router import Router, open_router
from mnemolog.workers.log.kafka_records import headers_of
from tests.support.publishing import inbox_event
from tests.support.signing import ACTOR, AGENT, AUTHORITY, granted
from tests.support.system.sequencers import RULES, Sequencers, story

pytestmark = pytest.mark.system


def publish(cluster, records, headers=None):
    with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
        sent = [producer.send(cluster.topic(INBOX), value, key.encode(), headers) for key, value in records]
        return [f"{INBOX}@{at.partition}@{at.offset}" for at in (future.get(60) for future in sent)]


async def forward(cluster, rules=RULES, encode=encode_command):
    for partition in range(cluster.partitions):
        async with open_router(cluster, partition, rules, encode) as router:
            while await router.step():
                pass


async def decide(cluster, folder, rules=RULES):
    async with Sequencers(cluster, folder, rules) as sequencers:
        await sequencers.drain()
        facts = [json.loads(fact.value)["body"] for fact in await sequencers.facts() if "ce_type" in fact.headers]
        return facts, await sequencers.commands()


def test_each_event_counts_once_in_the_order_of_its_key_and_each_refusal_is_found(kafka, tmp_path, monkeypatch, capsys):
    cluster = kafka.topics(2)
    events = [(f"u{n % 7}", inbox_event(str(n), user=f"u{n % 7}", text=str(n))) for n in range(70)]
    wrong = [("zora", b"zora"), ("u0", inbox_event("0", user="u0", text="another"))]
    places = publish(cluster, [*events[:30], *wrong, *events])
    asyncio.run(forward(cluster))
    facts, _ = asyncio.run(decide(cluster, tmp_path))
    for user in range(7):
        assert [int(fact["content"]) for fact in facts if fact["invoker"] == f"u{user}"] == list(range(user, 70, 7))
    monkeypatch.setenv("MNEMOLOG_TOPIC_PREFIX", cluster.prefix)
    assert main(["topics", "dead-letters", "--kafka", cluster.servers, "--partitions", "2", "--json"]) == 0
    letters = map(json.loads, capsys.readouterr().out.splitlines())
    assert {one["record"]: one["reason"].partition(":")[0] for one in letters} == {
        places[30]: "malformed",
        places[31]: "key-reused",
    }


@story
async def _interrupt(cluster, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(Router, "_commit", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            await forward(cluster)


def test_guarantee_2_a_router_that_ended_before_its_commit_doubles_no_command(kafka, tmp_path, monkeypatch):
    """Without help from the idempotency window, which may have passed by the time the next router starts."""
    cluster = kafka.topics(2)
    publish(cluster, [(str(n), inbox_event(str(n), user=str(n))) for n in range(600)])
    _interrupt(cluster, monkeypatch)
    with pytest.raises(Unavailable, match="not forwarded yet"):
        asyncio.run(wait_forwarded(cluster, 0))
    asyncio.run(forward(cluster))
    asyncio.run(wait_forwarded(cluster, 0))
    facts, commands = asyncio.run(decide(cluster, tmp_path))
    assert len(facts) == len(commands) == sum(asyncio.run(forwarded_offsets(cluster)).values()) == 600


def change_responses(monkeypatch, request_type, times, **fields):
    """Let the broker answer the next requests of a type as it does right after an outage."""
    send, left = AIOKafkaConnection.send, [fields] * times

    async def send_and_change(connection, request, **options):
        response = await send(connection, request, **options)
        if isinstance(request, request_type) and left:
            vars(response).update(left.pop())
        return response

    monkeypatch.setattr(AIOKafkaConnection, "send", send_and_change)


@pytest.mark.parametrize("error", [GroupLoadInProgressError, NotCoordinatorForGroupError])
def test_guarantee_2_a_coordinator_that_is_not_ready_sends_no_router_back(kafka, monkeypatch, error):
    cluster = kafka.topics(1)
    publish(cluster, [("ann", inbox_event(str(n))) for n in range(3)])
    asyncio.run(forward(cluster))

    async def find_start():
        async with open_router(cluster, 0, RULES, encode_command) as router:
            return router.position

    change_responses(monkeypatch, OffsetFetchRequest, 4, topics=[], error_code=error.errno)
    assert asyncio.run(find_start()) == 3
    change_responses(monkeypatch, OffsetFetchRequest, 2, topics=[], error_code=error.errno)
    assert asyncio.run(forwarded_offsets(cluster)) == {0: 3}


def test_a_cluster_without_a_ready_broker_is_only_unavailable(kafka, monkeypatch):
    cluster = kafka.topics(1)
    change_responses(monkeypatch, MetadataRequest, 1_000, brokers=[])
    with pytest.raises(Unavailable, match="cannot be forwarded"):
        asyncio.run(forward(cluster))


def test_a_signed_event_becomes_a_fact_and_an_unsigned_one_none(kafka, tmp_path):
    cluster, value = kafka.topics(1), inbox_event("1", text="signed")
    settings = Settings(signed_tenants="*", authorities=AUTHORITY.public, authority_key=(b"a" * 32).hex())
    covered = {"ce_id": "1", "ce_type": "memory.add-memory.v1", "tenant": "acme", "actor": ACTOR}
    publish(cluster, [("k", inbox_event("2"))])
    publish(
        cluster,
        [("k", value)],
        headers_of(signed_headers(AGENT, granted(ends=now() + DAY), covered, value, to_text(now()))),
    )
    asyncio.run(forward(cluster, settings.rules(), Signatory(settings).encode))
    facts, _ = asyncio.run(decide(cluster, tmp_path, settings.rules()))
    assert [fact["content"] for fact in facts] == ["signed"]


def test_the_markers_of_a_producers_transactions_are_passed(kafka):
    cluster = kafka.topics(1)

    async def run():
        async with cluster.producer(transactional_id=cluster.prefix) as producer, producer.transaction():
            await producer.send(cluster.topic(INBOX), inbox_event("1"))
        while await forwarded_offsets(cluster) != {0: 2}:
            await forward(cluster)
        await wait_forwarded(cluster, 0)

    asyncio.run(run())


@pytest.mark.parametrize("old_offset", ["forgotten", "committed again"])
def test_an_inbox_that_is_made_again_is_read_from_its_start(kafka, tmp_path, old_offset):
    cluster = kafka.topics(1)
    topic = cluster.topic(INBOX)

    def make_again():
        with closing(KafkaAdminClient(bootstrap_servers=cluster.servers)) as admin:
            admin.delete_topics([topic])
            admin.create_topics({topic: {"num_partitions": 1, "replication_factor": 1}}, wait_for_metadata=True)
        publish(cluster, [("ann", inbox_event("new", text="new"))])

    async def keep_forwarding(router):
        async with asyncio.timeout(60):
            while True:
                await router.step()

    async def run():
        async with open_router(cluster, 0, RULES, encode_command) as router:
            while router.position < 3:
                await router.step()
            await asyncio.to_thread(make_again)
            if old_offset == "committed again":
                await router._commit(3)
            with pytest.raises(Unavailable, match="it was made again"):
                await keep_forwarding(router)
        await forward(cluster)
        return await decide(cluster, tmp_path)

    publish(cluster, [("ann", inbox_event(str(number), text="old")) for number in range(3)])
    facts, _ = asyncio.run(run())
    assert [fact["content"] for fact in facts] == ["old", "old", "old", "new"]


def test_without_an_inbox_there_is_nothing_to_wait_for(kafka):
    cluster = replace(kafka.topics(1), prefix="none.")
    asyncio.run(wait_forwarded(cluster, 0))
    assert asyncio.run(forwarded_offsets(cluster)) == {}
