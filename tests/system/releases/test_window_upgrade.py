"""Sequencers of 0.10.0, which remember 10,000 keys per slot, overlap with today's, which remember a whole day."""

import itertools
import json
import uuid

import pytest

from mnemolog import Publisher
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


def test_guarantee_3_retries_are_recognised_once_the_last_old_sequencer_has_stopped(kafka, redis, tmp_path):
    release = unpack_release("e61095e3", tmp_path / "release")
    cluster, file = Cluster(kafka.servers, 2, f"t{uuid.uuid4().hex[:8]}."), tmp_path / "notes.jsonl"
    lines = ({"type": "memories.add.v1", "data": {"user": BUSY, "text": f"Line {n}"}} for n in range(LINES))
    file.write_text("".join(json.dumps(line) + "\n" for line in lines))

    with Stack(cluster, redis.url, tmp_path, handover_seconds=120) as stack:

        def publish_file(code=0):
            report = json.loads(stack.run("publish", str(file), "--tenant", "acme", "--json", code=code))
            return report["accepted"], report["repeated"]

        stack.run("topics", "create")
        stack.start("worker", "projector")
        old = stack.start("worker", "sequencer", source=release, data=tmp_path / "first").wait_ready()
        names = {"tenant": "acme", "actor": "agent/shop", "topic_prefix": cluster.prefix}
        publisher = stack.enter_context(Publisher(cluster.servers, **names))
        early = {key: add(publisher, key) for key in ("kept", "erased by old", "erased by new")}
        quiet = add(publisher, "quiet", QUIET)
        assert publish_file() == (LINES, 0)
        assert publish_file(code=1) == (0, 0)  # The old sequencer would store every line again.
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
        assert publish_file() == (0, LINES)
        report = json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))
        assert (report["differences"], report["folded"]) == (0, 0)
