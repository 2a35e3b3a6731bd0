"""Changed topic settings and deleted facts are noticed while workers run."""

import asyncio

import pytest
from aiokafka import TopicPartition
from aiokafka.admin import RecordsToDelete
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from redis import Redis

from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.topics import FACTS, TOPICS, USAGE
from mnemolog.projections.redis_store.plan import PartitionKeys
from tests.support.system.stack import Stack
from tests.support.waiting import until, until_async

pytestmark = pytest.mark.system
ANN, BOB = (next(user for user in "abcdefgh" if slot_of("local", "assistant", user) % 2 == n) for n in range(2))


def describe_settings(cluster, topic, changes):
    (settings,) = [{**declared.advised, **declared.settings} for declared in TOPICS if declared.name == topic]
    return ConfigResource(ConfigResourceType.TOPIC, cluster.topic(topic), settings | changes)


async def delete_first_fact(cluster):
    """Enable deletion on the topic, and delete the first fact as Kafka's retention would."""
    topic = cluster.topic(FACTS)
    admin = cluster.admin()
    await admin.start()
    try:
        await admin.alter_configs([describe_settings(cluster, FACTS, {"cleanup.policy": "compact,delete"})])
        resource = ConfigResource(ConfigResourceType.TOPIC, topic, {"cleanup.policy": None})
        await until_async(
            lambda: admin.describe_configs([resource]), 0.1, accept=lambda configs: "compact,delete" in str(configs)
        )
        await admin.delete_records({TopicPartition(topic, 0): RecordsToDelete(1)})
    finally:
        await admin.close()


async def set_settings(cluster, topic, changes):
    """Reset a topic to its declared settings, with the given overrides."""
    admin = cluster.admin()
    await admin.start()
    try:
        await admin.alter_configs([describe_settings(cluster, topic, changes)])
    finally:
        await admin.close()


async def put_off_compaction(cluster):
    """Delay the compaction of erased usage records by a month."""
    await set_settings(cluster, USAGE, {"max.compaction.lag.ms": str(30 * 86_400_000)})


def count_changed_settings(worker, role="projector"):
    page = worker.http.get("/metrics", headers={"authorization": "Bearer figures"}).text
    return float(page.partition(f'mnemolog_topic_settings_changed{{role="{role}"}} ')[2].split()[0])


def test_partition_with_deleted_facts_stops_instead_of_serving_partial_data(kafka, redis, tmp_path):
    cluster = kafka.topics(2)
    with Stack(cluster, redis.url, tmp_path, write_wait=60) as stack:
        worker, gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth")
        worker.wait_ready()
        http = gateway.wait_ready().http
        for user, text in ((ANN, "has a nut allergy"), (ANN, "likes tea"), (BOB, "likes coffee")):
            http.post("/memories", json={"user": user, "text": text}).raise_for_status()
        assert count_changed_settings(worker) == count_changed_settings(worker, "retention") == 0

        asyncio.run(put_off_compaction(cluster))
        asyncio.run(delete_first_fact(cluster))
        for role in ("sequencer", "projector"):
            until(lambda role=role: "has stopped: Kafka has deleted" in worker.read_health()[role]["0"], pause=1)
        until(lambda: count_changed_settings(worker) == count_changed_settings(worker, "retention") == 1, pause=1)
        assert len(http.get("/memories", params={"user": ANN}).json()["items"]) == 2

        redis.flush()
        lost, whole = (PartitionKeys(f"{cluster.prefix}mnemolog", "1", number).checkpoint for number in range(2))
        with Redis.from_url(redis.url) as keys:
            until(lambda: keys.exists(whole), pause=0.5)
            assert not keys.exists(lost)
        assert http.get("/memories", params={"user": ANN}).status_code == 503


def test_skipping_deleted_facts_requires_a_rebuild_to_remove_their_rows(kafka, redis, tmp_path):
    cluster = kafka.topics(2)
    skip = {"skip_facts": "0@0"}
    with Stack(cluster, redis.url, tmp_path, write_wait=60) as stack:
        worker, gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth", **skip)
        worker.wait_ready()
        http = gateway.wait_ready().http
        for user, text in ((ANN, "has a nut allergy"), (ANN, "likes tea"), (BOB, "likes coffee")):
            http.post("/memories", json={"user": user, "text": text}).raise_for_status()
        worker.stop()
        asyncio.run(delete_first_fact(cluster))
        asyncio.run(set_settings(cluster, FACTS, {}))
        assert "MNEMOLOG_SKIP_FACTS=0@0" in stack.run("topics", "check", code=1)
        assert "deleted" not in stack.run("topics", "check", **skip)

        def list_texts():
            return {item["text"] for item in http.get("/memories", params={"user": ANN}).json()["items"]}

        worker = stack.start("worker", "projector", **skip)
        until(lambda: "those can no longer be erased" in str(worker.read_health()), pause=0.3)
        until(lambda: worker.read_health()["projector"]["1"] == "works", pause=0.3)
        assert "has a nut allergy" in stack.run("people", "export", ANN, "--tenant", "local", **skip)  # the last copy
        worker.stop()

        stack.run("projections", "rebuild", "--accept", **skip)
        stack.start("worker", "all", **skip).wait_ready()
        assert list_texts() == {"likes tea"}
        http.post("/memories", json={"user": ANN, "text": "likes rain"}).raise_for_status()
        assert list_texts() == {"likes tea", "likes rain"}
