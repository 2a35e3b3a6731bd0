"""Retention rules by event type on Kafka: with many types, and through a restore."""

import json

import pytest

from mnemolog import Memory
from tests.support.redis_servers import KvrocksServer, RedisServer
from tests.support.system.stack import Stack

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


def start_core(stack):
    return [stack.start("worker", role) for role in ("sequencer", "projector")]


def list_events(memory):
    return sorted((event.user, event.type) for event in memory.events())


def count_swept(stack, *options):
    sweep = json.loads(stack.run("retention", "sweep", "--json", *options))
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
