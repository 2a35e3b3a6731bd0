"""Retention rules by event type on Kafka: with many types, through a restore, and beside the last release's workers."""

import json
import uuid
from datetime import UTC, datetime, timedelta

import pytest

from mnemolog import Memory
from mnemolog.client import MnemologError
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support.redis_servers import KvrocksServer, RedisServer
from tests.support.system.reading import LAST_RELEASE, unpack_release
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
ODD_TYPE = 'odd\t\n"type'
MANY_TYPES = 2_000


@pytest.fixture(params=[RedisServer, KvrocksServer], ids=["redis", "kvrocks"])
def store(request):
    server = request.param()
    yield server
    server.remove()


def open_memory(stack, *others):
    gateway = stack.start("serve", "--no-auth")
    for process in (*others, gateway):
        process.wait_ready()
    return stack.enter_context(Memory(f"http://127.0.0.1:{gateway.port}"))


def start_core(stack, **options):
    return [stack.start("worker", role, **options) for role in ("sequencer", "projector")]


def start_retention(stack, source):
    """Start a worker whose last night follows all events so far. Return it, and the file of its last sweep."""
    night = (datetime.now(UTC) + timedelta(minutes=1)).replace(second=0, microsecond=0)
    until(lambda: datetime.now(UTC) > night, timeout=120, pause=1)
    schedule = {"retention_at": f"{night:%H:%M}", "retention_zone": "UTC"}
    worker = stack.start("worker", "retention", source=source, data=stack.folder / "retention", **schedule)
    last_sweep = stack.folder / "retention" / "last-sweep"
    until(last_sweep.exists, timeout=240, pause=1, explain=worker.log.read_text)
    return worker, last_sweep


def list_events(memory):
    return sorted((event.user, event.type) for event in memory.events())


def count_swept(stack, *options, **settings):
    sweep = json.loads(stack.run("retention", "sweep", "--json", *options, **settings))
    return [sum(row["count"] for row in sweep[name] if row["category"] == "events") for name in ("records", "refused")]


def test_a_sweep_of_thousands_of_types_matches_its_preview(kafka, store, tmp_path):
    with Stack(kafka.topics(2), store.url, tmp_path, write_wait=120) as stack:
        memory = open_memory(stack, *start_core(stack))
        for start in range(0, MANY_TYPES, 200):
            steps = [{"type": f"step.{number}"} for number in range(start, start + 199)]
            memory.session("run", user=f"user{start}").add_many([*steps, {"type": "draft"}])
        for user in ("ann", "held"):
            memory.session("order", user=user).add_many([{"type": kind} for kind in ("draft", ODD_TYPE, "draft")])
            memory.session("order", user=user).update(2, type="paid")
        stack.run("people", "hold", "held", "--tenant", "local")

        rules = {"paid": 2555, ODD_TYPE: None, "step.7": 7, "paymnet": None, "draft": 0}
        preview = memory.preview_retention(message_days=0, event_days=rules)
        assert (preview.events, preview.held, preview.unused_rules) == (MANY_TYPES, 1, ("paymnet",))
        assert (len(preview.event_types), preview.event_types["draft"]) == (MANY_TYPES - 10, 11)

        memory.set_retention(message_days=0, event_days=rules)
        assert memory.retention().event_days == rules
        assert count_swept(stack) == [MANY_TYPES, 1]
        kept = [("ann", ODD_TYPE), ("ann", "paid"), ("held", "draft"), ("held", ODD_TYPE), ("held", "paid")]
        assert list_events(memory) == [*kept, ("user0", "step.7")]
        assert json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))["differences"] == 0


def test_a_restore_brings_the_rules_up_to_date_before_a_sweep(kafka, redis, tmp_path):
    backup, erasures = str(tmp_path / "backup"), str(tmp_path / "erasures.jsonl")
    with Stack(kafka.topics(2), redis.url, tmp_path, write_wait=120) as stack:
        memory = open_memory(stack, *start_core(stack))
        memory.session("order", user="ann").add_many([{"type": kind} for kind in ("paid", "debug", "audit")])
        memory.set_retention(message_days=0, event_days={"debug": None, "audit": None})
        stack.run("audit", "export", backup)
        memory.set_retention(event_days={"paid": 2555, "debug": "default"})
        stack.run("erasures", "list", erasures)

    (tmp_path / "restored").mkdir()
    with Stack(kafka.topics(2), redis.url, tmp_path / "restored", write_wait=120) as stack:
        stack.run("audit", "import", backup, "--erasures", erasures)
        memory = open_memory(stack, *start_core(stack))
        stack.run("erasures", "apply", erasures)
        assert memory.retention().event_days == {"audit": None, "paid": 2555}
        assert count_swept(stack) == [1, 0]
        assert list_events(memory) == [("ann", "audit"), ("ann", "paid")]


def test_no_worker_erases_a_kept_event_during_an_upgrade(kafka, redis, tmp_path):
    """The operator ignores the manual: a rule is set too early, and an old retention worker keeps running."""
    old = unpack_release(LAST_RELEASE, tmp_path / "release")
    cluster = Cluster(kafka.servers, 1, f"t{uuid.uuid4().hex[:8]}.")
    with Stack(cluster, redis.url, tmp_path, write_wait=120) as stack:
        stack.run("topics", "create", source=old)
        old_sequencer, old_projector = start_core(stack, source=old)
        memory = open_memory(stack, old_sequencer, old_projector, stack.start("worker", "projector"))
        memory.set_retention(message_days=0)
        memory.session("order", user="ann").add("early")
        assert count_swept(stack) == [1, 0], "the old sequencer accepts a new sweep without rules"

        memory.session("order", user="ann").add_many([{"type": "paid"}, {"type": "debug"}])
        with pytest.raises(MnemologError):
            memory.set_retention(message_days=1, event_days={"paid": 2555})
        assert (memory.retention().message_days, memory.retention().event_days) == (0, {})

        until(lambda: count_swept(stack, "--dry-run", source=old) == [2, 0], timeout=240)
        worker, last_sweep = start_retention(stack, old)
        old_projector.stop()
        stack.start("worker", "sequencer").wait_ready()
        old_sequencer.stop(may_meet_new_facts=True)
        memory.set_retention(event_days={"paid": 2555})

        # The old views have stopped before the rule, so the old worker proposes both events.
        last_sweep.write_text("2020-01-01T00:00:00Z")
        until(
            lambda: "too old to apply rules by event type" in stack.run("topics", "dead-letters"),
            timeout=180,
            pause=3,
            explain=worker.log.read_text,
        )
        worker.popen.kill()
        assert list_events(memory) == [("ann", "debug"), ("ann", "paid")]

        assert count_swept(stack) == [1, 0]
        assert list_events(memory) == [("ann", "paid")]
        assert json.loads(stack.run("audit", "verify", "--json", "--jobs", "1"))["differences"] == 0
