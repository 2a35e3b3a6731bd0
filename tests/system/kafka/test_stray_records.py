"""Foreign records never crash a process, and only a damaged fact stops a partition."""

import asyncio
import json
import random
from contextlib import closing
from itertools import product

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from mnemolog.consumers import Change, decode_record
from mnemolog.domain.codec import encode_command
from mnemolog.domain.ports.usage import UsageFilter
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.topics import COMMANDS, DEAD_LETTERS, FACTS, INBOX, OUTCOMES, USAGE
from mnemolog.projections.views import VERSION
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.log.kafka.records import headers_of
from mnemolog.workers.usage.kafka import KafkaUsage
from tests.support import sample_commands
from tests.support.publishing import inbox_event
from tests.support.system.sequencers import envelope
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = pytest.mark.system
USERS = [next(user for user in "abcdefgh" if slot_of("local", "assistant", user) % 2 == n) for n in range(2)]
"""One user name for each partition."""
NASTY = [
    None,
    b"",
    b"\xff\xfe",
    b"\0",
    b"position",
    b"-1",
    b"9" * 30,
    b"9" * 5_000,
    "٣".encode(),
    b"null",
    b"[" * 9_999,
]
NASTY += [b"{}", b'"\\ud800"', b"1e999", b"0@0", b"x" * 70_000]


class RawName(str):
    """A header name with arbitrary bytes, as C and Go clients can send."""

    __slots__ = ()

    def encode(self, *_):
        return str.encode(self, "latin-1")


def mutate(draw, key, value, headers):
    headers = list(headers)
    for _ in range(draw.randint(1, 3)):
        nasty, way = draw.choice([*NASTY, draw.randbytes(draw.randint(1, 40))]), draw.randrange(6)
        if way == 0:
            key = nasty
        elif way == 1:
            value = nasty
        elif way == 2 and value:
            at = draw.randrange(len(value))
            value = value[:at] + (nasty or b"") + value[at + draw.randrange(3) :]
        elif way == 3 and headers:
            at = draw.randrange(len(headers))
            headers[at] = headers[at][0], nasty or b""
        elif way == 4 and headers:
            headers.pop(draw.randrange(len(headers)))
        else:
            name = draw.choice([RawName("größe"), "", "inbox", "ce_id", "ce_specversion", "content-type", "grant"])
            headers.append((name, nasty or b""))
    return key or (b"k" if value is None else None), value, headers


def make_samples():
    memory = "01a1ee56-5e7b-82f6-8000-000000000000"
    commands = [
        encode_command(envelope(command))
        for command in (sample_commands.add_message(), sample_commands.delete_memory(memory))
    ]
    return {
        COMMANDS: [(command.key.encode(), command.value, headers_of(command.headers)) for command in commands],
        INBOX: [(b"ann", inbox_event("1"), [("content-type", b"application/cloudevents+json")])],
    }


def remember(gateway, user):
    return gateway.http.post("/memories", json={"user": user, "text": "Likes rain."}).status_code


async def measure_lags(cluster, group, topic):
    admin = cluster.admin()
    await admin.start()
    committed = await admin.list_consumer_group_offsets(cluster.group(group))
    await admin.close()
    async with cluster.consumer() as consumer:
        ends = await consumer.end_offsets(list(committed)) if committed else {}
    return [ends[at] - one.offset for at, one in committed.items() if at.topic == cluster.topic(topic)]


async def read_usage(cluster):
    usage = KafkaUsage(cluster)
    records, uses = await usage.records(UsageFilter(tenant="acme")), await usage.uses()
    return list(records), [use for use in uses if use.tenant == "acme"]


def test_guarantee_10_fuzzed_records_crash_no_process_and_leave_no_consumer_lag(kafka, redis, tmp_path):
    cluster, draw, samples = kafka.topics(2), random.Random(51), make_samples()
    with Stack(cluster, redis.url, tmp_path) as stack:
        worker, gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth")
        worker.wait_ready()
        gateway.wait_ready()
        for codec in (None, "gzip"):
            options = {"compression_type": codec, "max_request_size": 7 << 20}
            with closing(KafkaProducer(bootstrap_servers=cluster.servers, **options)) as producer:
                sent = []
                for topic in [COMMANDS, INBOX, FACTS] * 200:
                    key, value, headers = mutate(draw, *draw.choice(samples.get(topic, samples[COMMANDS])))
                    key = (key or b"k") if topic == FACTS else key  # Compacted topics require a key.
                    sent.append(producer.send(cluster.topic(topic), value, key, headers, draw.randrange(2)))
                producer.send(cluster.topic(COMMANDS), b"{}", b"0", [("ce_id", b"\xff" * (6 << 20))], 0).get(60)
                assert all(future.get(60) for future in sent)
        # The broker would repair header names in compressed batches.
        with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
            named = producer.send(cluster.topic(INBOX), inbox_event("2"), b"k", [(RawName("größe"), b"1")]).get(60)
            for topic, value in product((USAGE, OUTCOMES, DEAD_LETTERS), [*NASTY, inbox_event("3")]):
                for key in (b"\xff", b"ann", b"use/ann"):
                    producer.send(cluster.topic(topic), value, key, partition=0).get(60)
        for group, topic in (("router", INBOX), ("sequencer", COMMANDS), (f"projector.v{VERSION}", FACTS)):
            until(lambda: asyncio.run(measure_lags(cluster, group, topic)) == [0, 0], pause=1)  # noqa: B023
        assert [remember(gateway, user) for user in USERS] == [201, 201]
        assert len(gateway.http.post("/memories/search", json={"user": USERS[0], "query": "rain"}).json()["items"]) == 1
        assert worker.read_health()["status"] == "ready"
        figures = worker.http.get("/metrics", headers={"authorization": "Bearer figures"}).text
        assert "mnemolog_stray_records_total 400.0" in figures
        assert asyncio.run(read_usage(cluster)) == ([], [])
        assert "accepted" in stack.run("outcomes", "tail", "--limit", "2000")
        letters = stack.run("topics", "dead-letters", "--limit", "2000")
        assert f"{INBOX}@{named.partition}@{named.offset}  malformed: the name of a header is not UTF-8" in letters
        report = json.loads(stack.run("audit", "verify", "--jobs", "1", "--json"))
        assert (report["differences"], len(report["strays"])) == (0, 400)
        stack.run("audit", "export", str(tmp_path / "export"))


def test_a_damaged_fact_stops_its_partition_until_it_is_set_aside(kafka, redis, tmp_path):
    cluster = kafka.topics(2)
    topic = cluster.topic(FACTS)
    with Stack(cluster, redis.url, tmp_path) as stack:
        worker, gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth", write_wait=30)
        worker.wait_ready()
        assert remember(gateway.wait_ready(), USERS[0]) == 201
        with closing(KafkaConsumer(bootstrap_servers=cluster.servers, auto_offset_reset="earliest")) as consumer:
            consumer.assign([TopicPartition(topic, 0)])
            fact = next(consumer)
        assert isinstance(decode_record(fact.key, fact.value, fact.headers), Change)
        with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
            damaged = producer.send(topic, fact.value[:-9], fact.key[:-1] + b"1", fact.headers, 0).get(60).offset
        until(lambda: "has stopped" in worker.read_health()["projector"]["0"], pause=0.3)
        assert f"at offset {damaged} " in worker.read_health()["projector"]["0"]
        assert remember(gateway, USERS[1]) == 201
        worker.stop()
        skip = {"skip_facts": f"0@{damaged}"}
        stack.start("worker", "all", **skip).wait_ready()
        assert remember(gateway, USERS[0]) == 201
        assert f"partition 0, offset {damaged}" in stack.run("audit", "verify", "--jobs", "1", **skip)


def test_foreign_records_are_reported_even_while_more_keep_arriving(kafka):
    cluster = kafka.topics(1)

    async def run():
        log = KafkaLog(cluster.for_followers())
        async with cluster.producer() as producer:
            reading = asyncio.create_task(log.facts(0, 0, 100))
            for _ in range(300):
                await producer.send_and_wait(cluster.topic(FACTS), b"{}", b"ann")
                if (await asyncio.wait([reading], timeout=0.1))[0]:
                    break
            assert reading.done()
        await log.close()
        return await reading, log.list_strays(0)

    facts, strays = asyncio.run(run())
    assert (facts, strays[0]) == ([], 0)
