"""Withdrawing events on Kafka: with signed commands, on Kvrocks, and after a restore."""

import pytest

from mnemolog import Memory
from tests.support.audit.verdicts import assert_audit_passed
from tests.support.redis_servers import KvrocksServer
from tests.support.system.signing_site import SIGNED
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]


@pytest.fixture
def kvrocks():
    server = KvrocksServer()
    yield server
    server.remove()


def connect(stack):
    gateway = stack.start("serve", "--no-auth").wait_ready()
    return stack.enter_context(Memory(f"http://127.0.0.1:{gateway.port}", patience=240))


def plant(memory):
    """Store a good event and then two bad ones for each of several users, and return both lists."""
    sessions = [memory.session("run", user=f"user{number}") for number in range(6)]
    good = [session.add("started") for session in sessions]
    return good, [event for session in sessions for event in session.add_many([{"type": "scored"}] * 2)]


def list_events(memory):
    """Read each session by type, since those indexes move too."""
    sessions = [memory.session(session.name, user=session.user) for session in memory.sessions()]
    events = [event for session in sessions for kind in ("started", "scored") for event in session.events(type=kind)]
    assert sorted(events, key=repr) == sorted(memory.events(), key=repr)
    return sorted(events, key=repr)


def test_a_signed_withdrawal_on_kvrocks_is_repeated_by_a_restore_and_can_be_reversed(kafka, kvrocks, redis, tmp_path):
    signed = SIGNED | {"signed_tenants": "local"}
    backup, erasures = str(tmp_path / "backup"), str(tmp_path / "erasures")
    with Stack(kafka.topics(2), kvrocks.url, tmp_path, **signed) as stack:
        stack.start("worker", "all")
        memory = connect(stack)
        good, bad = plant(memory)
        stack.run("audit", "export", backup)

        mistake = memory.undo(writer=bad[0].writer).apply()
        assert list_events(memory) == []
        memory.undo(of=mistake.id).apply()
        assert list_events(memory) == sorted(good + bad, key=repr)
        undone = memory.undo(writer=bad[0].writer, since=min(event.stored for event in bad)).apply()
        assert list_events(memory) == sorted(good, key=repr)
        assert_audit_passed(stack.run("audit", "verify"))
        stack.run("erasures", "list", erasures)

    (tmp_path / "restored").mkdir()
    with Stack(kafka.topics(2), redis.url, tmp_path / "restored", **signed) as stack:
        stack.run("audit", "import", backup, "--erasures", erasures)
        stack.start("worker", "all").wait_ready()
        memory = connect(stack)
        until(memory.events, accept=lambda events: len(events) == len(good + bad))
        stack.run("erasures", "apply", erasures)
        assert list_events(memory) == sorted(good, key=repr)
        memory.undo(of=undone.id).apply()
        assert list_events(memory) == sorted(good + bad, key=repr)
        assert_audit_passed(stack.run("audit", "verify"))
