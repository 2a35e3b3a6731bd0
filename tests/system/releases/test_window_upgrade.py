"""Sequencers of 0.10.0, which remember 10,000 keys per slot, overlap with today's, which remember a whole day."""

import itertools
import json
import runpy
import sqlite3
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import httpx2
import pytest

from mnemolog import Memory, Publisher
from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.workers.log.kafka_cluster import Cluster
from tests.support.system.reading import unpack_release
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
LINES = 10_600


def find_partition(user):
    return partition_of(slot_of("acme", "assistant", user), 2)


BUSY, QUIET = (next(user for user in map(str, itertools.count()) if find_partition(user) == side) for side in (0, 1))


def add(publisher, key, user=BUSY):
    receipt = publisher.add_memory(agent="assistant", invoker=user, content=f"Note {key}", key=key)
    return publisher.outcome(receipt, 180).result


def erase(publisher, added):
    assert publisher.outcome(publisher.delete_memory(memory_id=added.facts[0].subject), 180).result.facts


def write_long_file(folder):
    """Write a file with more commands for one slot than 0.10.0 remembers."""
    file = folder / "notes.jsonl"
    lines = ({"type": "memories.add.v1", "data": {"user": BUSY, "text": f"Line {n}"}} for n in range(LINES))
    file.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return file


def publish_file(stack, file, tenant, code=0):
    report = json.loads(stack.run("publish", str(file), "--tenant", tenant, "--json", code=code))
    return report["accepted"], report["repeated"]


def test_guarantee_3_retries_are_recognised_once_the_last_old_sequencer_has_stopped(kafka, redis, tmp_path):
    release = unpack_release("e61095e3", tmp_path / "release")
    cluster, file = Cluster(kafka.servers, 2, f"t{uuid.uuid4().hex[:8]}."), write_long_file(tmp_path)

    with Stack(cluster, redis.url, tmp_path, handover_seconds=120) as stack:
        stack.run("topics", "create")
        stack.start("worker", "projector")
        old = stack.start("worker", "sequencer", source=release, data=tmp_path / "first").wait_ready()
        names = {"tenant": "acme", "actor": "agent/shop", "topic_prefix": cluster.prefix}
        publisher = stack.enter_context(Publisher(cluster.servers, **names))
        early = {key: add(publisher, key) for key in ("kept", "erased by old", "erased by new")}
        quiet = add(publisher, "quiet", QUIET)
        assert publish_file(stack, file, "acme") == (LINES, 0)
        assert publish_file(stack, file, "acme", code=1) == (0, 0)  # The old sequencer would store every line again.
        erase(publisher, early["erased by old"])
        old.stop()

        # Only the snapshot with the full slot is replayed, and the replay restores the forgotten keys.
        new = stack.start("worker", "sequencer", data=tmp_path / "first").wait_ready()
        assert add(publisher, "kept").facts == early["kept"].facts
        assert add(publisher, "quiet", QUIET).facts == quiet.facts
        (replayed,) = [line for line in new.log.read_text().splitlines() if "replaying all facts" in line]
        assert f"{cluster.prefix}0.db" in replayed
        erase(publisher, early["erased by new"])

        # The two releases share the partitions, and then hand them back and forth.
        old = stack.start("worker", "sequencer", source=release, data=tmp_path / "second").wait_ready()
        until(
            lambda: add(publisher, uuid.uuid4().hex) and "works" in old.read_health()["sequencer"].values(),
            0.2,
            timeout=240,
        )
        new.stop()
        assert add(publisher, "recent").facts == add(publisher, "recent").facts
        stored_again = add(publisher, "kept")
        assert not stored_again.repeated
        stack.start("worker", "sequencer", data=tmp_path / "first").wait_ready()
        old.stop()

        assert add(publisher, "kept").facts == stored_again.facts
        assert add(publisher, "erased by new").repeated
        assert publish_file(stack, file, "acme") == (0, LINES)
        report = json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))
        assert (report["differences"], report["folded"]) == (0, 0)


def write_and_retry(publisher, kept, stop, writing):
    """Send each memory twice, repeat an earlier key, and erase every third memory. Record the others in `kept`."""
    for number in itertools.count():
        memory = {"agent": "assistant", "invoker": BUSY, "content": f"Note {number}", "key": str(number)}
        with writing:
            receipts = [publisher.add_memory(**memory) for _ in range(2)]
            first, retry = (publisher.outcome(receipt, 180).result for receipt in receipts)
            assert first.facts == retry.facts
            assert add(publisher, str(number // 2)).repeated
            if number % 3:
                kept.append(memory["content"])
            else:
                erase(publisher, first)
        if stop.wait(0.05):
            return


def test_guarantee_3_a_rolling_upgrade_stores_retries_once_and_keeps_a_followers_copy(kafka, redis, tmp_path):
    release = unpack_release("e61095e3", tmp_path / "release")
    examples = unpack_release("e61095e3", tmp_path / "examples", ["examples"])
    catch_up = runpy.run_path(str(examples / "examples/follow_changes.py"))["catch_up"]
    cluster, file = Cluster(kafka.servers, 2, f"t{uuid.uuid4().hex[:8]}."), write_long_file(tmp_path)

    with Stack(cluster, redis.url, tmp_path, handover_seconds=120) as stack:
        stack.run("topics", "create", source=release)
        old = {role: stack.start("worker", role, source=release) for role in ("projector", "sequencer", "router")}
        gateway = stack.start("serve", "--no-auth", source=release)
        for process in (*old.values(), gateway):
            process.wait_ready()
        assert publish_file(stack, file, "local") == (LINES, 0)

        names = {"tenant": "local", "actor": "agent/shop", "topic_prefix": cluster.prefix}
        publisher = stack.enter_context(Publisher(cluster.servers, inbox=True, **names))
        copy = stack.enter_context(closing(sqlite3.connect(tmp_path / "copy.db")))
        kept, stop, writing = [], threading.Event(), threading.Lock()
        writer = stack.enter_context(ThreadPoolExecutor()).submit(write_and_retry, publisher, kept, stop, writing)
        stack.callback(stop.set)

        def follow_feed():
            # Pause the writer, because `catch_up` returns only after an empty page.
            with writing, httpx2.Client(base_url=str(gateway.http.base_url), timeout=60, trust_env=False) as http:
                catch_up(http, copy)
            return sorted(text for (text,) in copy.execute("SELECT text FROM memories"))

        def wait_for_writes():
            count = len(kept)
            until(lambda: writer.done() or len(kept) > count + 4, timeout=180)
            follow_feed()

        wait_for_writes()
        for role, process in old.items():
            stack.start("worker", role).wait_ready()
            process.stop()
            wait_for_writes()
        old_gateway, gateway = gateway, stack.start("serve", "--no-auth").wait_ready()
        old_gateway.stop()
        wait_for_writes()
        stop.set()
        writer.result()

        assert publish_file(stack, file, "local") == (0, LINES)
        expected = sorted([*kept, *(f"Line {number}" for number in range(LINES))])
        until(lambda: follow_feed() == expected)
        with Memory(str(gateway.http.base_url)) as memory:
            until(lambda: sorted(entry.text for entry in memory.iterate(user=BUSY, agent="assistant")) == expected)
        assert json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))["differences"] == 0
