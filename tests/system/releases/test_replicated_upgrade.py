"""The last release is upgraded on three brokers, while programs write, retry and follow the feed without a pause."""

import itertools
import json
import re
import runpy
import sqlite3
import subprocess
import sys
import threading
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta

import httpx2
import pytest
from kafka import KafkaConsumer, TopicPartition

from deploy.stack.kafka import CannotStart, start_cluster
from mnemolog import Memory, Publisher, SessionEvent
from mnemolog.consumers import Change, Tombstone, decode_record
from mnemolog.domain.values.topics import FACTS
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support import qdrants
from tests.support.containers import skip_or_fail
from tests.support.system.balancer import start_balancer
from tests.support.system.reading import LAST_RELEASE, unpack_release
from tests.support.system.stack import Stack
from tests.support.waiting import is_empty, until

pytestmark = [pytest.mark.system, pytest.mark.timeout(1_800)]
ROLES = ("projector", "sequencer", "router", "vectors")
EXPIRING = "tool.result"
TRACE = f"00-{'1' * 32}-{'1' * 16}-01"
FOLLOWER = """
import json, sys
from mnemolog import Memory

for change in Memory(sys.argv[1]).changes(follow=True):
    print(json.dumps([change.what, change.id, change.sequence, change.time.isoformat()]), flush=True)
"""


@pytest.fixture
def cluster(tmp_path):
    try:
        brokers = start_cluster(tmp_path / "kafka", settings={"broker.session.timeout.ms": "9000"})
    except CannotStart as error:
        skip_or_fail(f"no local Kafka: {error}")
    yield Cluster(",".join(broker.servers for broker in brokers), 4, f"t{uuid.uuid4().hex[:8]}.")
    for broker in brokers:
        broker.kill()


def write_memories(url, kept, stop):
    """Add memories over HTTP, and erase every third user's."""
    with Memory(url) as memory:
        for number in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count()):
            added = memory.add(f"Note {number}", user=f"user{number}")
            if number % 3:
                kept.append(added.text)
            else:
                memory.forget(user=f"user{number}")


def write_expiring(url, kept, expiring, stop):
    """Add events that expire at once. Every other one shares its session with an event that does not."""
    with Memory(url) as memory:
        for number in itertools.takewhile(lambda _: not stop.wait(0.2), itertools.count()):
            session = memory.session("job", user=f"worker{number}")
            expiring[f"Result {number}"] = session.add(EXPIRING, {"text": f"Result {number}"}).stored
            if number % 2:
                kept.append(session.add("paid", {"text": f"Payment {number}"}).body["text"])


def open_publisher(cluster):
    return Publisher(cluster.servers, tenant="local", actor="agent/x", topic_prefix=cluster.prefix, inbox=True)


def publish_events(cluster, published, stop):
    with open_publisher(cluster) as agent:
        for number in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count()):
            event = SessionEvent(
                user=f"agent{number // 8}", session="run", type="step", body={"text": f"Step {number}"}
            )
            assert not agent.outcome(agent.publish(event), 180).result.repeated
            published.append(event.body["text"])


class Retries:
    """Sends the same writes again, through whichever processes are running by then."""

    def __init__(self, publisher):
        self._publisher = publisher
        self._results = {}

    def send_new(self, first, second):
        """Write for a new user through one gateway, and retry through the other."""
        user = f"again{len(self._results)}"
        self._results[user] = self._send(first, user)
        assert self._send(second, user) == self._results[user]

    def repeat_all(self, gateway):
        for user, results in self._results.items():
            assert self._send(gateway, user) == results

    def list_texts(self):
        kinds = ("Memory", "Event", "Message", "Posted memory", "Posted event", "Message posted", "Published")
        return [f"{kind} {user}" for user in self._results for kind in kinds]

    def _send(self, gateway, user):
        url, is_retry = f"http://127.0.0.1:{gateway.port}", user in self._results
        # Only this release stores a subject, a trace and a system message, which must not make a retry differ.
        turn = [{"role": "system", "content": "Be kind."}, {"role": "user", "content": f"Message posted {user}"}]
        data = {
            "memories.add.v1": {"text": f"Posted memory {user}"},
            "events.add.v1": {"session": "s", "type": "paid", "body": {"text": f"Posted event {user}"}},
            "conversations.add.v1": {"conversation": "c", "messages": turn},
        }
        common = {"specversion": "1.0", "source": "shop", "subject": "order-7"}
        events = [common | {"id": kind + user, "type": kind, "data": {"user": user, **data[kind]}} for kind in data]
        headers = {"content-type": "application/cloudevents-batch+json", "prefer": "wait=60"}
        posted = httpx2.post(f"{url}/commands", json=events, headers=headers, timeout=120, trust_env=False).json()
        assert [item["outcome"].get("repeated") for item in posted["items"]] == [is_retry] * 3, posted

        event = SessionEvent(user=user, session="s", type="paid", body={"text": f"Published {user}"})
        outcome = self._publisher.outcome(self._publisher.publish(event, key=user, trace=TRACE), 180)
        assert outcome.result.repeated == is_retry

        with Memory(url) as memory:
            return (
                memory.add(f"Memory {user}", user=user, idempotency_key="memory").id,
                memory.session("s", user=user).add("paid", {"text": f"Event {user}"}, idempotency_key="event").sequence,
                memory.conversation("c", user=user).add("user", f"Message {user}", idempotency_key="message").id,
            )


def follow_feed(catch_up, url, file, stop):
    """Run the release's own example, which must never have to start again."""
    catch_up.__globals__["START_AGAIN"] = "SELECT the_feed_must_not_start_again"
    with closing(sqlite3.connect(file)) as copy, Memory(url) as memory:
        while not stop.wait(0.02):
            catch_up(memory, copy)


def read_copy(file):
    """Return the texts of the follower's memories and events."""
    with closing(sqlite3.connect(file)) as copy:
        if not copy.execute("SELECT 1 FROM sqlite_master WHERE name = 'events'").fetchone():
            return []
        query = "SELECT text FROM memories UNION ALL SELECT json_extract(body, '$.text') FROM events"
        return sorted(text for (text,) in copy.execute(query))


def read_log(cluster):
    """Return the facts that added a memory, a message or an event, and the keys of the erased facts."""
    options = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    with closing(KafkaConsumer(bootstrap_servers=cluster.servers, **options)) as consumer:
        partitions = [TopicPartition(cluster.topic(FACTS), number) for number in range(cluster.partitions)]
        consumer.assign(partitions)
        ends, records = consumer.end_offsets(partitions), []
        while any(consumer.position(partition) < end for partition, end in ends.items()):
            records += itertools.chain(*consumer.poll(1_000).values())

    facts = [decode_record(record.key, record.value, record.headers) for record in records]
    added = [fact for fact in facts if isinstance(fact, Change) and fact.type.endswith(("-added.v1", "-appended.v1"))]
    return added, {fact.key for fact in facts if isinstance(fact, Tombstone)}


def read_text(fact):
    return fact.fields.get("content") or fact.fields["body"]["text"]


def check_log(cluster, texts, feed):
    """Check that the log has each text once and no others, and that the feed has shown each change once."""
    added, erased = read_log(cluster)
    assert [text for text, count in Counter(map(read_text, added)).items() if count > 1] == []
    remaining = [fact for fact in added if fact.key not in erased]
    assert sorted(map(read_text, remaining)) == sorted(texts)

    def find_unseen():
        changes = [json.loads(line) for line in feed.read_text().split("\n")[:-1]]
        additions = [change for change in changes if change[0].endswith(("-added", "-appended"))]
        seen = [item if sequence is None else f"{item}/{sequence}" for _, item, sequence, _ in additions]
        assert len(seen) == len(set(seen))
        assert len(changes) == len(set(map(tuple, changes)))
        return {fact.id for fact in remaining} - set(seen)

    until(find_unseen, accept=is_empty)


def test_guarantee_5_an_upgrade_under_load_stores_and_shows_each_write_once(cluster, redis, tmp_path):  # noqa: PLR0915 -- the steps of docs/kafka/upgrading.md
    release = unpack_release(LAST_RELEASE, tmp_path / "release")
    examples = unpack_release(LAST_RELEASE, tmp_path / "examples", ["examples"])
    catch_up = runpy.run_path(str(examples / "examples/follow_changes.py"))["catch_up"]
    file, feed, kept, published, expiring = tmp_path / "copy.db", tmp_path / "feed", [], [], {}

    with Stack(cluster, redis.url, tmp_path, write_wait=60, handover_seconds=120) as stack:
        qdrant = qdrants.killable()
        stack.callback(qdrant.remove)
        stack.settings["qdrant"] = qdrant.url
        stack.run("topics", "create", "--replication", "3", "--min-insync", "2", source=release)
        old = {role: stack.start("worker", role, source=release) for role in ROLES}
        # The old worker's night is far away, so that the new worker makes the only nightly sweep.
        retention = {"data": tmp_path / "retention", "retention_at": f"{datetime.now(UTC) - timedelta(hours=12):%H:%M}"}
        old["retention"] = stack.start("worker", "retention", source=release, **retention)
        old["gateway"] = stack.start("serve", "--no-auth", source=release)
        old["second sequencer"] = stack.start("worker", "sequencer", source=release)
        for process in old.values():
            process.wait_ready()
        balancer = start_balancer(stack, old["gateway"].port)
        url = f"http://127.0.0.1:{balancer.server_address[1]}"
        with Memory(url) as memory:
            memory.set_retention(message_days=30, memory_days=30, event_days={EXPIRING: 0})

        retries = Retries(stack.enter_context(open_publisher(cluster)))
        command, output = [sys.executable, "-c", FOLLOWER, url], stack.enter_context(feed.open("wb"))
        stack.callback(stack.enter_context(subprocess.Popen(command, cwd=release, stdout=output)).kill)
        threads = stack.enter_context(ThreadPoolExecutor())
        stop_writing, stop_following = threading.Event(), threading.Event()
        for stop in (stop_writing, stop_following):
            stack.callback(stop.set)
        writers = [
            threads.submit(write_memories, url, kept, stop_writing),
            threads.submit(write_expiring, url, kept, expiring, stop_writing),
            threads.submit(publish_events, cluster, published, stop_writing),
        ]
        follower = threads.submit(follow_feed, catch_up, url, file, stop_following)

        def wait_until(is_reached):
            """Wait for a condition, and raise the error of a thread that has failed."""
            running = [follower] if stop_writing.is_set() else [follower, *writers]
            until(lambda: any(thread.result() for thread in running if thread.done()) or is_reached(), timeout=180)

        def let_everybody_work(*gateways):
            """Wait for the writers and the follower, and retry in each direction between these gateways."""
            counts = len(kept) + 3, len(published) + 3
            for gateway in gateways:
                retries.repeat_all(gateway)
            for first, second in itertools.product(gateways, repeat=2):
                retries.send_new(first, second)
            wait_until(lambda: len(kept) > counts[0] and len(published) > counts[1])
            newest = published[-1]
            wait_until(lambda: newest in read_copy(file))

        let_everybody_work(old["gateway"])
        wait_until(lambda: expiring)
        assert re.search(r"[1-9]\d* events? deleted", stack.run("retention", "sweep", source=release))
        first_night = datetime.now(UTC).replace(second=0, microsecond=0) + timedelta(minutes=1)
        old["retention"].stop()
        stack.run("topics", "create")
        stack.start("worker", "projector").wait_ready()
        gateway = stack.start("serve", "--no-auth").wait_ready()
        balancer.port = gateway.port
        let_everybody_work(old["gateway"], gateway)
        old["gateway"].stop()
        for role in ("vectors", "router"):
            stack.start("worker", role).wait_ready()
            old[role].stop()
        old["projector"].stop()
        let_everybody_work(gateway)
        for role in ("sequencer", "second sequencer"):
            stack.start("worker", "sequencer").wait_ready()
            old[role].stop()
            let_everybody_work(gateway)

        # The new worker finds that it has missed a night, and erases what had expired by then.
        wait_until(lambda: datetime.now(UTC) > first_night)
        night = datetime.now(UTC).replace(second=0, microsecond=0)
        let_everybody_work()  # The sweep only finds the events that have reached the views.
        stack.start("worker", "retention", **retention | {"retention_at": f"{night:%H:%M}"}).wait_ready()
        stack.run("projections", "drop-old")
        let_everybody_work(gateway)

        stop_writing.set()
        for writer in writers:
            writer.result()
        unexpired = [text for text, stored in expiring.items() if stored > night]
        assert 0 < len(unexpired) < len(expiring)
        texts = sorted([*kept, *published, *unexpired, *retries.list_texts()])
        wait_until(lambda: read_copy(file) == [text for text in texts if not text.startswith("Message")])
        check_log(cluster, texts, feed)
        assert json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))["differences"] == 0
