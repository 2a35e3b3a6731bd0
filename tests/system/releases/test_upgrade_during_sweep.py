"""Rolling upgrades during a sweep: from 0.8.0 while messages expire, and from 0.9.0 while events expire."""

import json
import re
import signal
import subprocess
import sys
import uuid

import pytest

from mnemolog import Memory, TurnEvent
from mnemolog.workers.log.kafka_cluster import Cluster
from tests.support.system.reading import unpack_release
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
USERS = [f"user{number}" for number in range(20)]
OLD = {"role": "user", "text": "Old."}
CONSUMER = """
import sys
from kafka import KafkaConsumer, TopicPartition
from mnemolog.consumers import Erasure, decode_record

consumer = KafkaConsumer(bootstrap_servers=sys.argv[1], auto_offset_reset="earliest", isolation_level="read_committed")
consumer.assign([TopicPartition(sys.argv[2], partition) for partition in range(2)])
ends = consumer.end_offsets(list(consumer.assignment()))
while any(consumer.position(partition) < end for partition, end in ends.items()):
    for record in sum(consumer.poll(1000).values(), []):
        if isinstance(event := decode_record(record.key, record.value, record.headers), Erasure):
            print(*event.ids)
"""


def wait_for_standbys(*sequencers):
    def list_ready():
        headers = {"Authorization": "Bearer figures"}
        metrics = "".join(process.http.get("/metrics", headers=headers).text for process in sequencers)
        return re.findall(r'^mnemolog_standby_ready\{partition="(\d+)"\} 1', metrics, re.MULTILINE)

    until(lambda: sorted(list_ready()) == ["0", "1"], pause=0.5, timeout=240)


def publish_replies(memory, sources):
    """Publish a reply for each user that was given the user's source. Return the sources that have withdrawn theirs."""
    reply = {"conversation": "late", "messages": [{"role": "assistant", "text": "Approved."}]}
    with memory.publisher() as publisher:
        events = {
            source: TurnEvent(user=user, given=[{"id": source, "version": 1}], **reply)
            for user, source in sources.items()
        }
        return {
            source
            for source, event in events.items()
            if publisher.outcome(publisher.publish(event), 180).result.withdrawn
        }


def test_nothing_is_lost_and_an_old_standby_learns_the_marks(kafka, redis, tmp_path):
    old = unpack_release("dd67c91a", tmp_path / "release")
    cluster = Cluster(kafka.servers, 2, f"t{uuid.uuid4().hex[:8]}.")
    with Stack(cluster, redis.url, tmp_path, write_wait=120) as stack:
        stack.run("topics", "create", source=old)
        first, second, *others = (
            stack.start("worker", role, source=old) for role in ("sequencer", "sequencer", "projector")
        )
        gateway = stack.start("serve", "--no-auth", source=old)
        for process in (first, second, *others, gateway, stack.start("worker", "projector")):
            process.wait_ready()

        memory = stack.enter_context(Memory(f"http://127.0.0.1:{gateway.port}"))
        chats = [memory.conversation("old", user=user) for user in USERS]
        due = [chat.add_many([OLD] * 30) for chat in chats]
        kept = [memory.add("Kept.", user=user) for user in USERS]
        memory.set_retention(message_days=0)

        # A slow sweep of the old release goes on while the first sequencer is replaced.
        sweep = stack.start("retention", "sweep", source=old, retention_rate=1)
        until(lambda: not all(chat.messages() for chat in chats), pause=0.5, timeout=240)
        successor = stack.start("worker", "sequencer").wait_ready()
        first.stop()
        wait_for_standbys(second, successor)
        assert sweep.popen.poll() is None
        sweep.popen.kill()

        # Each release now decides one partition, and stands by for the other.
        last = [chat.add_many([OLD] * 2) for chat in chats]
        stack.run("retention", "sweep")
        assert not any(chat.messages() for chat in chats)
        wait_for_standbys(second, successor)
        second.stop()
        stack.start("worker", "sequencer", data=second.log.with_suffix("")).wait_ready()
        successor.stop()

        command = [sys.executable, "-c", CONSUMER, cluster.servers, cluster.topic("memory.facts")]
        erasures = [line.split() for line in subprocess.check_output(command, cwd=old, text=True).splitlines()]
        erased_ids = sorted(identifier for ids in erasures for identifier in ids)
        assert erased_ids == sorted(message.id for messages in due + last for message in messages)

        marked_ids = {identifier for ids in erasures if len(ids) > 1 for identifier in ids}
        assert marked_ids
        assert marked_ids.isdisjoint(
            publish_replies(memory, {user: messages[0].id for user, messages in zip(USERS, last, strict=True)})
        )
        assert [memory.get(entry.id) for entry in kept] == kept

        report = json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))
        assert (report["differences"], report["folded"]) == (0, 0)


def follow_erased_events(gateway):
    """Return the ids of the erased events in a gateway's change feed. The pages are shorter than a run."""
    ids = []
    query = {"after": "start", "type": "unused", "limit": 7}
    while (page := gateway.http.get("/audit/changes", params=query).raise_for_status().json())["entries"]:
        query["after"] = page["latest"]
        events = [entry for entry in page["entries"] if entry["subject"].startswith("event/")]
        ids += [entry["stream"].rpartition("/")[2] + entry["subject"].removeprefix("event") for entry in events]
    return ids


def test_events_expire_exactly_once_while_two_releases_share_the_work(kafka, redis, tmp_path):
    old = unpack_release("5c20a730", tmp_path / "release")
    cluster = Cluster(kafka.servers, 2, f"t{uuid.uuid4().hex[:8]}.")
    with Stack(cluster, redis.url, tmp_path, write_wait=120) as stack:
        stack.run("topics", "create", source=old)
        first, second, projector = (
            stack.start("worker", role, source=old) for role in ("sequencer", "sequencer", "projector")
        )
        old_gateway, gateway = stack.start("serve", "--no-auth", source=old), stack.start("serve", "--no-auth")
        for process in (stack.start("worker", "projector"), first, second, projector, old_gateway, gateway):
            process.wait_ready()

        memory = stack.enter_context(Memory(f"http://127.0.0.1:{old_gateway.port}"))
        sessions = {user: memory.session("run", user=user) for user in USERS[:8]}
        for session in [*sessions.values()] * 12:
            last_due = session.add("old")
        due_ids = sorted(f"{memory.sessions(user=user)[0].id}/{number}" for user in sessions for number in range(12))
        active_users = USERS[:4]
        cutoff, *_ = [sessions[user].add("young").updated.isoformat() for user in active_users]
        memory.set_retention(message_days=0)

        # The old release's sweep is paused halfway, so that it cannot finish while a sequencer is replaced.
        sweep = stack.start("retention", "sweep", "--as-of", cutoff, source=old, retention_rate=1)
        until(lambda: any(len(session.events()) < 12 for session in sessions.values()), pause=0.2, timeout=240)
        sweep.popen.send_signal(signal.SIGSTOP)
        stack.callback(sweep.popen.kill)
        successor = stack.start("worker", "sequencer").wait_ready()
        first.stop()
        wait_for_standbys(second, successor)

        # Each release now decides one partition. The old sequencer rejects runs, and the old projector applies them.
        sweep.popen.send_signal(signal.SIGCONT)
        stack.run("retention", "sweep", "--as-of", cutoff)
        until(lambda: sorted(person.user for person in memory.people()) == active_users, pause=0.5, timeout=120)
        second.stop()
        for user in active_users:
            sessions[user].update(12, body={"upgraded": True})
            assert [event.sequence for event in sessions[user].events()] == [12]

        command = [sys.executable, "-c", CONSUMER, cluster.servers, cluster.topic("memory.facts")]
        erasures = [line.split() for line in subprocess.check_output(command, cwd=old, text=True).splitlines()]
        assert max(map(len, erasures)) > 1, "no events have expired together"
        assert sorted(identifier for ids in erasures for identifier in ids if "/" in identifier) == due_ids
        assert sorted(follow_erased_events(gateway)) == due_ids
        assert_audits_find_events(stack, gateway, last_due.updated, cutoff)

        report = json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))
        assert report["differences"] == 0
        assert report["folded"] == 0


def assert_audits_find_events(stack, gateway, before_expiry, cutoff):
    """Check the audit's filters on Kafka, where the expired facts have not been compacted yet."""
    with Memory(f"http://127.0.0.1:{gateway.port}") as memory:
        past = memory.replay(user=USERS[0], session="run", as_of=before_expiry)
    assert past.events == []
    assert len(past.erased) == 12

    filters = {"writer": "anonymous", "since": cutoff}
    history = gateway.http.get("/audit/history", params=filters).json()["entries"]
    changes = gateway.http.get("/audit/changes", params={**filters, "type": "young"}).json()["entries"]
    tenant = history[0]["stream"].partition("/")[0]
    shown = stack.run("audit", "show", "--json", "--tenant", tenant, "--writer", "anonymous", "--since", cutoff)
    for entries in (history, reversed(changes), map(json.loads, shown.splitlines())):
        bodies = [entry["fields"]["body"] for entry in entries if entry["subject"].startswith("event/")]
        assert bodies == [{}] * 4 + [{"upgraded": True}] * 4
