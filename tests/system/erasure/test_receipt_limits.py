"""A receipt lists what could not be checked: a Redis without rewrites, a tiered topic or a hidden inbox."""

import asyncio
from dataclasses import replace

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)

from mnemolog import Memory
from mnemolog.audit.proof.slot_scan import Footprint
from mnemolog.cluster import erasure_remains
from mnemolog.cluster.topic_settings import advice, declare_topics
from mnemolog.domain.values.topics import FACTS, INBOX
from mnemolog.server.retention.unpurged import REDIS, NotPurged
from mnemolog.settings.settings import Settings
from mnemolog.workers.inbox.arrivals import was_inbox_used
from mnemolog.workers.inbox.offsets import has_inbox
from mnemolog.workers.log.kafka.topics import fetch_topics
from tests.support.publishing import inbox_event
from tests.support.redis_servers import RedisServer
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def stack(kafka, tmp_path_factory):
    redis = RedisServer(
        *(word for name in ("BGSAVE", "BGREWRITEAOF", "CONFIG") for word in ("--rename-command", name, ""))
    )
    with Stack(kafka.topics(1), redis.url, tmp_path_factory.mktemp("limits"), write_wait=60, redis_rewrite=1) as stack:
        stack.callback(redis.remove)
        worker, gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth")
        worker.wait_ready()
        stack.http = gateway.wait_ready().http
        stack.memory = stack.enter_context(Memory(str(stack.http.base_url)))
        yield stack


def test_receipt_lists_redis_files_as_not_covered_if_rewrites_are_forbidden(stack):
    stack.memory.add("Eve likes quince tea.", user="eve")
    erasure = stack.memory.forget(user="eve")

    receipt = until(lambda: stack.memory.receipt(erasure.id), 0.5, accept=lambda got: "redis files" not in got["left"])
    assert "the files of Redis" in receipt["not_covered"]
    assert "replicas" in receipt["not_covered"]
    assert not any("redis" in place for place in stack.http.get(f"/audit/erasures/{erasure.id}").json()["places"])


def test_redis_files_are_reported_as_not_covered_if_rewrites_are_disabled(stack):
    settings = Settings(**stack.settings | {"redis_rewrite": 0})
    footprint = Footprint("local", {0}, set(), 1, 0)
    *places, files = asyncio.run(erasure_remains.find_remains(settings, footprint, 0, [NotPurged(REDIS, 1, 0)]))

    assert "MNEMOLOG_REDIS_REWRITE=0" in files.description
    assert REDIS not in str(places)


def test_guarantee_7_erasure_stays_pending_while_the_inbox_is_inaccessible(stack):
    cluster, memory = stack.cluster, stack.memory
    servers = {"bootstrap.servers": cluster.servers, "log_level": 0}
    admin, agent = AdminClient(servers), Producer(servers)
    job = Producer(servers | {"transactional.id": cluster.prefix, "transaction.timeout.ms": 600_000})
    rule = (ResourceType.TOPIC, cluster.topic(INBOX), ResourcePatternType.LITERAL, "User:*", "*")
    rule += (AclOperation.DESCRIBE, AclPermissionType.DENY)

    def publish(producer, text, user="ann"):
        producer.produce(cluster.topic(INBOX), inbox_event(text, user=user, text=text, tenant="local"))
        assert producer.flush(60) == 0

    def read_texts():
        return [item.text for item in memory.list(user="ann")]

    def erase():
        return stack.http.delete("/people/ann", headers={"idempotency-key": "1"}).json()

    assert not asyncio.run(was_inbox_used(cluster))
    publish(agent, "stored")
    until(read_texts, 0.2)
    memory.add("Rows.", user="bob")
    earlier = memory.forget(user="bob")

    job.init_transactions(60)
    job.begin_transaction()
    publish(job, "holds up the inbox", user="cem")
    publish(agent, "waiting")
    admin.create_acls([AclBinding(*rule)])[AclBinding(*rule)].result(60)
    until(lambda: not asyncio.run(has_inbox(cluster)))

    assert not erase()["done"]
    assert read_texts() == []
    assert "may not see it" in str(memory.receipt(earlier.id)["remains"])

    admin.delete_acls([AclBindingFilter(*rule)])[AclBindingFilter(*rule)].result(60)
    until(lambda: asyncio.run(has_inbox(cluster)))
    publish(agent, "later")
    job.commit_transaction(60)
    until(lambda: erase()["done"], 0.5)
    until(lambda: read_texts() == ["later"], 0.2)


@pytest.mark.parametrize(
    ("more", "is_tiered"),
    [
        ({}, False),
        ({"remote.storage.enable": "true"}, True),
        ({"redpanda.storage.mode": "unset", "redpanda.remote.write": "true"}, True),
        ({"redpanda.storage.mode": "tiered"}, True),
        ({"redpanda.storage.mode": "local", "redpanda.remote.write": "true"}, False),
    ],
)
def test_tiered_topic_has_no_erasure_deadline_and_triggers_a_warning(stack, monkeypatch, more, is_tiered):
    name = stack.cluster.topic(FACTS)

    async def fetch_with_more(*arguments):
        topics = await fetch_topics(*arguments)
        return topics | {name: replace(topics[name], settings=topics[name].settings | more)}

    monkeypatch.setattr(erasure_remains, "fetch_topics", fetch_with_more)
    footprint = Footprint("local", {0}, set(), 1, 0)
    log, *_ = asyncio.run(erasure_remains.find_remains(Settings(**stack.settings), footprint, 0, []))
    (spec,) = [topic for topic in declare_topics(stack.cluster) if topic.name == name]

    assert (log.until is None) is is_tiered
    assert bool(advice(spec, asyncio.run(fetch_with_more(stack.cluster, [FACTS]))[name])) is is_tiered
