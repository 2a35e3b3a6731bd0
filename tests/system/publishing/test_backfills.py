"""A backfill waits in the inbox, so that live writes do not queue behind it."""

import asyncio
import json
import re
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from itertools import islice

import pytest
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewPartitions

from mnemolog import Memory, MemoryEvent, Publisher, SessionEvent
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.topics import COMMANDS, INBOX
from mnemolog.workers.hosting.assignment import Assignment
from mnemolog.workers.log.kafka.expiry import fetch_ranges
from tests.support.publishing import inbox_event
from tests.support.system.gateways import Workers
from tests.support.system.stack import Stack
from tests.support.waiting import until, until_async

pytestmark = pytest.mark.system
BODY = {"output": "A search result. " * 200}


def connect(cluster, *, inbox=False, **options):
    return Publisher(
        cluster.servers, tenant="local", actor="agent/backfill", topic_prefix=cluster.prefix, inbox=inbox, **options
    )


def publish_backfill(publisher, batches, users=20):
    events = (
        [SessionEvent(user=f"user-{number % users}", session="run", type="tool.result", body=BODY)] * 25
        for number in range(batches)
    )
    receipts = [publisher.publish(batch) for batch in events]
    publisher.flush()
    return receipts


def read_command_times(cluster, partition):
    """Return the broker's timestamps of a partition's commands, in seconds."""
    tp = TopicPartition(cluster.topic(COMMANDS), partition)
    with closing(KafkaConsumer(bootstrap_servers=cluster.servers)) as consumer:
        consumer.assign([tp])
        consumer.seek(tp, 0)
        return [record.timestamp / 1_000 for record in islice(consumer, consumer.end_offsets([tp])[tp])]


def test_the_router_waits_for_a_stalled_partition_but_not_forever(kafka, redis, tmp_path):
    cluster = kafka.topics(2)
    with (
        Stack(cluster, redis.url, tmp_path) as stack,
        Workers(cluster, redis.url) as workers,
        workers.without_projector(0),
        connect(cluster, inbox=True) as publisher,
    ):
        receipts = publish_backfill(publisher, 60)
        stack.start("worker", "router")
        assert all(isinstance(outcome.result, Accepted) for outcome in publisher.outcomes(receipts, 240))

    times = read_command_times(cluster, 0)
    assert len(times) > 15
    assert sum(time < times[0] + 3 for time in times) <= 5


def test_guarantee_7_an_erasure_covers_a_backfill_that_is_forwarded_gradually(kafka, redis, tmp_path):
    cluster = kafka.topics(2)
    with Stack(cluster, redis.url, tmp_path, write_wait=60) as stack, connect(cluster, inbox=True) as publisher:
        processes = [stack.start("worker", "sequencer"), stack.start("worker", "projector")]
        gateway = stack.start("serve", "--no-auth")
        receipts = publish_backfill(publisher, 120)
        for process in (*processes, gateway):
            process.wait_ready()

        with Memory(str(gateway.http.base_url)) as memory:
            for user in ("user-0", "user-1"):
                memory.session("run", user=user).add("started", {})
            assert not memory.forget(user="user-0", idempotency_key="1").done
            memory.session("run", user="user-1").delete()

            stack.start("worker", "router")
            publisher.outcomes(receipts[:1], 240)
            memory.session("later", user="user-0").add("kept", {})
            publisher.outcomes(receipts, 240)
            until(lambda: memory.forget(user="user-0", idempotency_key="1").done, pause=0.5)

            assert [event.type for event in memory.events(user="user-0")] == ["kept"]
            until(lambda: not memory.session("run", user="user-1").events(), pause=0.5)
            untouched = memory.session("run", user="user-2").events(limit=200)
            assert [event.type for event in untouched] == ["tool.result"] * 150


def test_events_in_an_added_inbox_partition_are_forwarded_without_a_restart(kafka, redis, tmp_path):
    cluster = kafka.topics(1)
    with Stack(cluster, redis.url, tmp_path) as stack:
        stack.start("worker", "router").wait_ready()
        with closing(KafkaAdminClient(bootstrap_servers=cluster.servers)) as admin:
            admin.create_partitions({cluster.topic(INBOX): NewPartitions(2)})
        until(lambda: len(asyncio.run(fetch_ranges(cluster, INBOX))) == 2)
        with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
            producer.send(cluster.topic(INBOX), inbox_event("1"), partition=1).get(60)
        # By default, the client refreshes its metadata only every five minutes, long after this wait has timed out.
        until(lambda: read_command_times(cluster, 0), pause=1)


def test_all_outcomes_arrive_after_a_backfill_on_several_partitions(kafka, redis):
    """Before 3.0.13, kafka-python stopped fetching a partition that was paused with unread records."""
    cluster = kafka.topics(2)
    with Workers(cluster, redis.url), connect(cluster) as publisher, connect(cluster) as witness:
        receipts = [publisher.publish(MemoryEvent(user=f"user-{n % 20}", text=f"Note {n}.")) for n in range(2_000)]
        publisher.flush()
        witness.outcomes([witness.publish(MemoryEvent(user=f"user-{n}", text="Last.")) for n in range(20)], 240)
        assert all(isinstance(publisher.outcome(receipt, 30).result, Accepted) for receipt in receipts)


def test_routers_share_the_inbox_by_its_real_number_of_partitions(kafka):
    cluster = kafka.topics(1)

    async def run_two_routers():
        members = [Assignment(cluster, INBOX, "router", lambda _: asyncio.Event().wait()) for _ in range(2)]
        async with asyncio.TaskGroup() as tasks:
            try:
                for member in members:
                    tasks.create_task(member.run())
                await until_async(lambda: all(member.joined for member in members))

                with closing(KafkaAdminClient(bootstrap_servers=cluster.servers)) as admin:
                    admin.create_partitions({cluster.topic(INBOX): NewPartitions(5)})
                await until_async(lambda: sorted(member.find_fraction() for member in members) == [0.4, 0.6])
            finally:
                for member in members:
                    await member.stop()

    asyncio.run(run_two_routers())


def test_two_routers_and_a_file_store_every_event_while_live_writes_succeed(kafka, redis, tmp_path):
    cluster = kafka.topics(4)
    lines = (
        {"type": "events.add.v1", "data": {"user": f"user-{n % 20}", "session": "file", "type": "line", "body": BODY}}
        for n in range(1_000)
    )
    (tmp_path / "in.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))

    with (
        Stack(cluster, redis.url, tmp_path, write_wait=60) as stack,
        connect(cluster, inbox=True) as publisher,
        ThreadPoolExecutor() as background,
    ):
        workers = [stack.start("worker", role) for role in ("sequencer", "projector", "router", "router")]
        gateway = stack.start("serve", "--no-auth")
        for process in (*workers, gateway):
            process.wait_ready()
        until(lambda: all(re.search(r"works on partitions \[\d, \d\]", one.log.read_text()) for one in workers[2:]))

        file = background.submit(stack.run, "publish", tmp_path / "in.jsonl", "--tenant", "local", "--json")
        inbox = background.submit(lambda: publisher.outcomes(publish_backfill(publisher, 200), 240))
        while wait([file, inbox], timeout=0.5).not_done:
            gateway.http.post("/memories", json={"user": "bob", "text": "Likes tea."}).raise_for_status()

        assert json.loads(file.result())["accepted"] == 1_000
        assert all(isinstance(outcome.result, Accepted) for outcome in inbox.result())
        with Memory(str(gateway.http.base_url)) as memory:
            until(lambda: len(list(memory.events(user="user-7"))) == 50 + 250, pause=0.5)
