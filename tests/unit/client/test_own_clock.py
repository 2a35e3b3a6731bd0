"""A temporary store can run on a test's clock, and a program can sweep its folder."""

import time
from datetime import UTC, datetime, timedelta
from unittest.mock import AsyncMock

import pytest

from mnemolog import Memory, SessionEvent
from mnemolog.cli.main import main
from mnemolog.client import Invalid, Unavailable
from mnemolog.folder.sharing import lease
from tests.support.clocks import pass_days

pytestmark = pytest.mark.unit
START = datetime(2031, 3, 1, tzinfo=UTC)


class Clock:
    def __init__(self, now=START):
        self.now = now

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def memory(clock):
    with Memory(":memory:", model="hashing", clock=clock) as memory:
        yield memory


@pytest.mark.parametrize(("days", "left"), [(6, ["tool.result", "paid"]), (8, ["paid"]), (400, [])])
def test_a_sweep_applies_the_policy_at_the_clocks_time(memory, clock, days, left):
    memory.set_retention(event_days={"tool.result": 7, "paid": 365})
    memory.session("run", user="ann").add_many([{"type": "tool.result"}, {"type": "paid"}])
    clock.now += timedelta(days=days)
    assert memory.sweep()["events"] == 2 - len(left)
    assert [(event.type, event.stored.date()) for event in memory.events()] == [(name, START.date()) for name in left]
    assert not memory.sweep()


def test_a_sweep_spares_a_user_under_a_legal_hold(memory, clock):
    memory.set_retention(memory_days=7)
    for user in ("ann", "bob"):
        memory.add("Likes tea.", user=user)
    assert main(["people", "hold", "ann", "--reason", "a case", "--data", str(memory._transport._lease._path)]) == 0
    clock.now += timedelta(days=8)
    assert memory.sweep() == {"memories": 1}
    assert [entry.user for entry in memory.list()] == ["ann"]


@pytest.mark.parametrize("year", [2020, 2031])
def test_reads_and_published_events_follow_the_clock(year):
    clock = Clock(START.replace(year=year))
    with Memory(":memory:", model="hashing", clock=clock) as memory:
        memory.add("Is in Lisbon.", user="ann", expires=clock.now + timedelta(days=2))
        with memory.publisher() as publisher:
            publisher.publish(SessionEvent(user="ann", session="trip", type="landed"))
        assert [event.created.year for event in memory.events()] == [year]
        assert len(memory.list(user="ann")) == len(memory.search("Lisbon", user="ann")) == 1
        clock.now += timedelta(days=3)
        assert len(memory.list(user="ann")) == len(memory.search("Lisbon", user="ann")) == 0


def test_two_stores_keep_their_own_times(memory):
    with Memory(":memory:", model="hashing") as other:
        real = other.add("Likes tea.", user="ann").created
        assert memory.add("Likes tea.", user="ann").created.date() == START.date()
    assert abs(real - datetime.now(UTC)) < timedelta(hours=1)


def test_a_test_that_steps_the_machines_time_does_not_leave_the_next_store_ahead():
    read_time = time.time_ns
    with pytest.MonkeyPatch.context() as patch, Memory(":memory:", model="hashing") as memory:
        for hours in range(0, 100, 20):
            patch.setattr(time, "time_ns", lambda hours=hours: read_time() + hours * 3_600 * 10**9)
            ahead = memory.add("Likes tea.", user="ann").created
    with Memory(":memory:", model="hashing") as memory:
        assert ahead - memory.add("Likes tea.", user="ann").created > timedelta(days=3)


@pytest.mark.parametrize("wrong", [START, datetime.now, lambda: 1.5e9])
def test_a_clock_must_be_a_function_that_returns_an_aware_datetime(wrong):
    with pytest.raises(Invalid, match="clock: must be a function that returns an aware datetime"):
        Memory(":memory:", clock=wrong)


def test_a_clock_is_refused_for_real_data_before_anything_is_opened(tmp_path, clock):
    for place in (tmp_path / "data", "http://127.0.0.1:1"):
        with pytest.raises(Invalid, match="a wrong clock would erase real data"):
            Memory(place, clock=clock)
    assert not list(tmp_path.iterdir())


def test_a_clock_is_refused_if_the_store_would_run_in_another_process(clock, monkeypatch):
    monkeypatch.setattr(lease._process, "needs_helper", True)
    with pytest.raises(Invalid, match="the store runs in another process"):
        Memory(":memory:", model="hashing", clock=clock)


def test_a_server_cannot_be_swept_from_a_program():
    with Memory("http://127.0.0.1:1") as memory, pytest.raises(Invalid, match="mnemolog retention sweep"):
        memory.sweep()


def test_a_sweep_of_a_folder_leaves_other_tenants_alone(tmp_path, monkeypatch):
    monkeypatch.setattr("mnemolog.server.retention.loop.RetentionLoop._look", AsyncMock())  # no nightly sweep
    with (
        Memory(tmp_path, model="hashing", tenant="a") as first,
        Memory(tmp_path, model="hashing", tenant="b") as second,
    ):
        for memory in (first, second):
            memory.set_retention(memory_days=7)
            memory.add("Likes tea.", user="ann")
        pass_days(monkeypatch, 8)
        first.sweep()
        assert (len(first.list()), len(second.list())) == (0, 1)


def test_a_sweep_erases_nothing_just_after_the_machines_clock_has_leapt(tmp_path, monkeypatch):
    with Memory(tmp_path, model="hashing") as memory:
        memory.set_retention(memory_days=7)
        memory.add("Likes tea.", user="ann")
    pass_days(monkeypatch, 365)
    with Memory(tmp_path, model="hashing") as memory:
        with pytest.raises(Unavailable, match="clock is months ahead"):
            memory.sweep()
        assert len(memory.list()) == 1
        pass_days(monkeypatch, 1.1)
        memory.sweep()
        assert not memory.list()
