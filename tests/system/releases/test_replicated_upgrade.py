"""The last release is upgraded on three brokers, while programs write and a follower reads the feed without a pause."""

import itertools
import json
import runpy
import sqlite3
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from deploy.stack.kafka import CannotStart, start_cluster
from mnemolog import Memory, Publisher, SessionEvent
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support.containers import skip_or_fail
from tests.support.system.balancer import start_balancer
from tests.support.system.reading import LAST_RELEASE, unpack_release
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
ROLES = ("projector", "sequencer", "router", "retention")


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


def publish_events(cluster, published, stop):
    with Publisher(cluster.servers, tenant="local", actor="agent/x", topic_prefix=cluster.prefix, inbox=True) as agent:
        for number in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count()):
            event = SessionEvent(user=f"agent{number // 8}", session="run", type=f"step{number}")
            assert not agent.outcome(agent.publish(event), 180).result.repeated
            published.append(event.type)


def follow_feed(catch_up, url, file, stop):
    """Run the release's own example, which must never have to start again."""
    catch_up.__globals__["START_AGAIN"] = "SELECT the_feed_must_not_start_again"
    with closing(sqlite3.connect(file)) as copy, Memory(url) as memory:
        while not stop.wait(0.02):
            catch_up(memory, copy)


def read_copy(file):
    with closing(sqlite3.connect(file)) as copy:
        if not copy.execute("SELECT 1 FROM sqlite_master WHERE name = 'events'").fetchone():
            return [[], []]
        queries = ("SELECT text FROM memories", "SELECT type FROM events")
        return [sorted(value for (value,) in copy.execute(query)) for query in queries]


def test_guarantee_5_an_upgrade_under_load_fails_no_write_and_keeps_a_followers_copy(cluster, redis, tmp_path):
    release = unpack_release(LAST_RELEASE, tmp_path / "release")
    examples = unpack_release(LAST_RELEASE, tmp_path / "examples", ["examples"])
    catch_up = runpy.run_path(str(examples / "examples/follow_changes.py"))["catch_up"]
    file, kept, published = tmp_path / "copy.db", [], []

    with Stack(cluster, redis.url, tmp_path, write_wait=60, handover_seconds=120) as stack:
        stack.run("topics", "create", "--replication", "3", "--min-insync", "2", source=release)
        old = {role: stack.start("worker", role, source=release) for role in ROLES}
        gateway = stack.start("serve", "--no-auth", source=release)
        second_sequencer = stack.start("worker", "sequencer", source=release)
        for process in (*old.values(), second_sequencer, gateway):
            process.wait_ready()
        balancer = start_balancer(stack, gateway.port)
        url = f"http://127.0.0.1:{balancer.server_address[1]}"

        threads = stack.enter_context(ThreadPoolExecutor())
        stop_writing, stop_following = threading.Event(), threading.Event()
        for stop in (stop_writing, stop_following):
            stack.callback(stop.set)
        writers = [
            threads.submit(write_memories, url, kept, stop_writing),
            threads.submit(publish_events, cluster, published, stop_writing),
        ]
        follower = threads.submit(follow_feed, catch_up, url, file, stop_following)

        def wait_until(is_reached):
            """Wait for a condition, and raise the error of a thread that has failed."""
            running = [follower] if stop_writing.is_set() else [follower, *writers]
            until(lambda: any(thread.result() for thread in running if thread.done()) or is_reached(), timeout=180)

        def let_everybody_work():
            counts = len(kept) + 3, len(published) + 3
            wait_until(lambda: len(kept) > counts[0] and len(published) > counts[1])
            newest = published[-1]
            wait_until(lambda: newest in read_copy(file)[1])

        let_everybody_work()
        old["retention"].stop()
        stack.start("worker", "projector").wait_ready()
        balancer.port = stack.start("serve", "--no-auth").wait_ready().port
        gateway.stop()
        stack.start("worker", "router").wait_ready()
        old["router"].stop()
        old["projector"].stop()
        let_everybody_work()
        for sequencer in (old["sequencer"], second_sequencer):
            stack.start("worker", "sequencer").wait_ready()
            sequencer.stop()
            let_everybody_work()
        stack.start("worker", "retention").wait_ready()
        let_everybody_work()

        stop_writing.set()
        for writer in writers:
            writer.result()
        wait_until(lambda: read_copy(file) == [sorted(kept), sorted(published)])
        assert json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))["differences"] == 0
