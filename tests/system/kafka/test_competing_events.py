"""Agents append single events and batches to one session through the inbox, while its sequencer is killed."""

import json
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import product

import pytest
from redis import Redis

from mnemolog import Memory, Publisher, SessionEvent
from mnemolog.producers import Rejected
from tests.support.system.reading import unpack_release
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
WRITERS, EACH, TIMEOUT = 8, 50, 240
BATCH_SIZES = [1, 2, 7] * 5
RELEASED_CONSUMER = """
import sys
from kafka import KafkaConsumer
from mnemolog import __version__
from mnemolog.consumers import Erasure, decode_record

assert __version__ == "0.8.0"
options = {"auto_offset_reset": "earliest", "isolation_level": "read_committed", "consumer_timeout_ms": 120_000}
for record in KafkaConsumer(sys.argv[2], bootstrap_servers=sys.argv[1], **options):
    decoded = decode_record(record.key, record.value, record.headers)
    print(type(getattr(decoded, "payload", decoded)).__name__, *getattr(decoded, "ids", ()))
    if isinstance(decoded, Erasure) and b"/space/" in record.key:
        break
"""


def check_erasure_of_index_names(memory, store):
    def list_secret_names():
        members = [member for key in store.scan_iter(_type="zset") for member in store.zrange(key, 0, -1)]
        return [name for name in (*store.scan_iter(), *members) if b"secret." in name]

    visit = memory.session("visit", user="secret.user")
    visit.update(visit.add("secret.replaced").sequence, type="secret.new")
    assert list_secret_names()
    memory.forget(user="secret.user")
    until(list_secret_names, accept=lambda names: not names)


def test_guarantee_9_eight_writers_store_400_events_without_gaps_and_the_events_then_expire(kafka, redis, tmp_path):
    cluster, acknowledged, conflicts = kafka.topics(1), [], []
    make_event = partial(SessionEvent, user="ida", session="order")

    def write(writer):
        expected = 0
        steps = iter(range(EACH))
        for size in BATCH_SIZES:
            types = [f"{writer}/{next(steps)}" for _ in range(size)]
            while True:
                batch = [make_event(type=types[0], expected=expected), *(make_event(type=kind) for kind in types[1:])]
                result = publisher.outcome(publisher.publish(batch), TIMEOUT).result
                if not isinstance(result, Rejected):
                    break
                conflicts.append(result.reason)
                expected = int(re.search(r"next one is (\d+)", result.detail)[1])

            assert [fact.sequence for fact in result.facts] == [*range(expected, expected + size)]
            acknowledged.extend(enumerate(types, expected))
            expected += size

    with Stack(cluster, redis.url, tmp_path, write_wait=60) as stack:
        worker, gateway = stack.start("worker", "all"), stack.start("serve")
        worker.wait_ready()
        roles = ("--role", "program", "--role", "admin", "--role", "eraser")
        token = json.loads(stack.run("tokens", "create", "--tenant", "acme", *roles, "--json"))["token"]
        memory = stack.enter_context(Memory(str(gateway.wait_ready().http.base_url), token=token))
        options = {"tenant": "acme", "actor": "agent/shop", "topic_prefix": cluster.prefix, "inbox": True}

        with Publisher(cluster.servers, **options) as publisher, ThreadPoolExecutor(WRITERS) as pool:
            writing = pool.map(write, range(WRITERS))
            until(lambda: len(acknowledged) > 100, timeout=TIMEOUT)
            worker.popen.kill()
            assert len(acknowledged) < WRITERS * EACH
            stack.start("worker", "all")
            list(writing)

        events = until(memory.session("order", user="ida").events, accept=lambda found: len(found) >= WRITERS * EACH)
        assert [event.sequence for event in events] == [*range(WRITERS * EACH)]
        assert [(event.sequence, event.type) for event in events] == sorted(acknowledged)
        assert {event.type for event in events} == {f"{n}/{step}" for n, step in product(range(WRITERS), range(EACH))}
        assert set(conflicts) == {"version-mismatch"}
        assert memory.events() == events
        assert memory.events(agent="assistant", order="newest") == events[::-1]

        memory.set_retention(message_days=0)
        stack.run("retention", "sweep")
        until(lambda: not memory.people())
        check_erasure_of_index_names(memory, stack.enter_context(Redis.from_url(redis.url)))
        stack.run("audit", "verify", "--jobs", "1")

    consumer = [sys.executable, "-c", RELEASED_CONSUMER, cluster.servers, cluster.topic("memory.facts")]
    decoded = subprocess.check_output(consumer, cwd=unpack_release("dd67c91a", tmp_path / "release"), text=True).split()
    assert decoded.count("EventAppended") == 400
    assert {f"{event.session_id}/{event.sequence}" for event in events} | {events[0].session_id} <= set(decoded)
    assert decoded.count("Tombstone") > 400
