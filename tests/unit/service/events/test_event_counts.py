"""Counting events: groups, days, partial sums and rights."""

import asyncio
import random
import time
from collections import Counter
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.client import Invalid, NotAllowed, Page, event_counts
from mnemolog.client.event_counts import EventTally
from mnemolog.service.errors import ServiceError
from mnemolog.service.events import event_counts as served_counts
from mnemolog.service.events import event_pages
from mnemolog.service.ports import Ports

pytestmark = pytest.mark.unit

USERS, AGENTS, TYPES, WRITERS = ("ann", "bo", "cy"), ("shop", "bank"), ("paid", "sent", "a,b"), ("v1", "v2")
GROUPS = ("type", "agent", "user", "writer", "session", "day")
CONDITIONS = (None, None, {"body.n": 1}, {"body.n": {"$ne": 1}}, {"session": "a"})


def count_plainly(events, by):
    def get(event, name):
        return event.stored.astimezone().date() if name == "day" else getattr(event, name)

    return Counter(tuple(get(event, name) for name in by) for event in events)


@pytest.fixture
def set_zone(monkeypatch):
    def set_local_zone(name):
        monkeypatch.setenv("TZ", name)
        time.tzset()

    yield set_local_zone
    monkeypatch.undo()
    time.tzset()


class Story:
    """Random writes through two programs."""

    def __init__(self, programs, seed):
        self.programs, self.memory, self.rng = programs, programs[0], random.Random(seed)
        self.undos = []

    def append(self):
        choose = self.rng.choice
        events = [{"type": choose(TYPES), "body": {"n": choose([1, 2])}} for _ in range(choose([2, 6]))]
        choose(self.programs).session(choose("ab"), user=choose(USERS), agent=choose(AGENTS)).add_many(events)

    def pick(self):
        event = self.rng.choice(self.memory.events())
        return event, self.memory.session(event.session, user=event.user)

    def update(self):
        event, session = self.pick()
        session.update(event.sequence, type=self.rng.choice(TYPES))

    def erase_event(self):
        event, session = self.pick()
        session.delete_event(event.sequence)

    def erase_session(self):
        self.pick()[1].delete()

    def forget(self):
        self.memory.forget(user=self.pick()[0].user)

    def withdraw(self):
        event, _ = self.pick()
        self.undos.append(self.memory.undo(writer=event.writer, user=event.user).apply().id)

    def reinstate(self):
        self.memory.undo(of=self.undos.pop()).apply()

    def choose_filters(self):
        choose = self.rng.choice
        times = [event.stored for event in self.memory.events()]
        options = {"user": USERS, "agent": AGENTS, "type": TYPES, "writer": WRITERS, "since": times, "until": times}
        filters = {name: choose(options[name]) for name in self.rng.sample(list(options)[:-1], choose([0, 1, 2]))}
        if "since" not in filters and choose([True, False]):
            filters["until"] = choose(times)
        return filters | {"where": choose(CONDITIONS)}


@pytest.mark.parametrize("seed", [1, 2])
def test_counts_equal_a_plain_count_during_appends_withdrawals_and_erasures(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 7)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path, actor="v1") as memory, Memory(tmp_path, actor="v2") as other:
        story = Story([memory, other], seed)
        steps = [story.update, story.erase_event, story.withdraw, story.reinstate, story.erase_session]
        totals = []
        for step in [*steps, story.withdraw, story.forget]:
            for act in (story.append, story.append, story.append, step):
                act()
                totals.append(memory.count_events().total())
                assert totals[-1] == len(memory.events())
                if totals[-1]:
                    filters, by = story.choose_filters(), story.rng.sample(GROUPS, story.rng.randrange(4))
                    assert memory.count_events(by=by, **filters) == count_plainly(memory.events(**filters), by), filters
        changes = [after - before for before, after in zip(totals[2::4], totals[3::4], strict=True)]
        assert [(change > 0) - (change < 0) for change in changes] == [0, -1, -1, 1, -1, -1, -1]


def test_an_event_that_stays_is_counted_once_while_others_change_between_requests(memory, user, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 4)
    session = memory.session("run", user=user)
    passing = session.add_many([{"type": "passing"}, {"type": "lasting"}] * 12)[::2]
    random.Random(1).shuffle(passing)
    tally = EventTally("type", {"user": user})
    while request := tally.next_request():
        tally.add(memory.send(request))
        session.delete_event(passing.pop().sequence)
        session.add("new")
    assert len(passing) < 8
    assert tally.finish_counts()["lasting"] == 12


def test_keys_are_values_for_one_group_and_tuples_for_a_list(folder, memory, user, order):
    order.add_many([{"type": "sent"}, {"type": "paid"}, {"type": "sent", "agent": "depot"}])

    async def count():
        async with AsyncMemory(folder, model="hashing") as other:
            return await other.count_events(by=["agent", "type"], user=user)

    assert list(memory.count_events(by="type", user=user).items()) == [("paid", 1), ("sent", 2)]
    assert asyncio.run(count()) == {("depot", "sent"): 1, ("shop", "paid"): 1, ("shop", "sent"): 1}
    assert memory.count_events(user=user).total() == 3
    assert memory.count_events(by="type", user=user, type="lost") == {}


@pytest.mark.parametrize(
    "by", ["body", "tool", "body.calls[0]", "body.", ["type", "type"], "type,day", [""], 3, [3], {"type"}], ids=str
)
def test_an_unknown_group_is_refused(memory, by):
    with pytest.raises(Invalid, match=r"^by: "):
        memory.count_events(by=by)


def test_a_day_is_local_unless_a_time_zone_is_given(memory, user, order, set_zone):
    stored = order.add("paid", created="2020-01-01").stored
    zones = ("Pacific/Kiritimati", "Pacific/Pago_Pago")  # They are 25 hours apart, so their dates always differ.
    for local, other in (zones, zones[::-1]):
        set_zone(local)
        for name, options in ((local, {}), (other, {"timezone": other})):
            day = stored.astimezone(ZoneInfo(name)).date()
            for filters in ({}, {"since": day, "until": day}, {"where": {"stored": day}}):
                assert memory.count_events(by="day", user=user, **filters, **options) == {day: 1}
            assert memory.count_events(user=user, where={"stored": day + timedelta(days=1)}, **options) == {}
    with pytest.raises(Invalid, match="unknown time zone"):
        memory.count_events(timezone="Mars")


def test_local_days_may_begin_within_an_hour(set_zone):
    set_zone("Asia/Kathmandu")
    sums = [{"quarter_hour": f"2026-03-01T18:{minute}:00.000000Z", "count": 1} for minute in ("00", "15", "30")]
    tally = EventTally("day", {})
    tally.add(Page(sums))
    assert tally.finish_counts() == {date(2026, 3, 1): 1, date(2026, 3, 2): 2}


def test_a_request_returns_partial_sums_with_days_in_utc(call, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 2)
    added = call("events.add_many", user="ann", session="run", events=[{"type": "paid"}] * 3)["items"]
    call("events.add", user="ann", session="other", type="paid")
    days = [datetime.fromisoformat(event["stored"]).astimezone(UTC).date().isoformat() for event in added]

    query = {"user": "ann", "session": "run", "by": "type,day"}
    first = call("events.count", **query)
    assert first["items"] == [{"type": "paid", "day": days[0], "count": 2}]
    second = call("events.count", **query, after=first["next"])
    assert second == {"items": [{"type": "paid", "day": days[2], "count": 1}], "next": None}
    assert call("events.count", user="ann", session="missing") == {"items": [], "next": None}


def test_guarantee_8_a_count_reveals_nothing_that_its_caller_could_not_list(call, context, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 1)
    for session in "abc":
        call("events.add", user="bob", session=session, type="paid", agent="shop")
    call("events.add", user="ann", session="a", type="sent")

    assert call("events.count", context("ann"), by="user") == {"items": [{"user": "ann", "count": 1}], "next": None}
    for filters in ({"type": "paid"}, {"agent": "shop"}, {"where": {"user": "bob"}}):
        assert call("events.count", context("ann"), **filters) == {"items": [], "next": None}
    for caller, filters in ((context("ann"), {"user": "bob"}), (context(right="admin"), {})):
        with pytest.raises(ServiceError):
            call("events.count", caller, **filters)


def test_a_view_of_one_user_counts_only_their_events(memory, user, order):
    order.add("paid")
    memory.session("run", user=f"other-{user}").add("paid")
    assert memory.for_user(user).count_events(by="user") == {user: 1}
    with pytest.raises(NotAllowed):
        memory.for_user(user).count_events(user=f"other-{user}")


def test_a_count_is_recorded_as_a_read(call, context, monkeypatch):
    call("events.add_many", user="ann", session="run", events=[{"type": "paid"}, {"type": "sent"}])
    reads = []
    monkeypatch.setattr(Ports, "record_usage", lambda _, __, *read, invoker, **___: reads.append((*read, invoker)))
    call("events.count", user="ann", by="type")
    call("events.count", context(right="auditor"))
    assert reads == [("count", 2, "ann"), ("audit", 2, None)]


def test_a_path_groups_by_each_of_its_values_and_by_none_without_one(memory, user, order):
    bodies = [{"tool": "pay"}, {"tool": ["pay", "ask", "pay"]}, {"tool": 7}, {"tool": None}, {"tool": {"a": 1}}, {}]
    order.add_many({"type": "call", "body": body} for body in bodies)
    order.add("call", metadata={"release": "v2"}, created="2020-01-01T12:00Z")
    assert list(memory.count_events(by="body.tool", user=user).items()) == [(7, 1), ("ask", 1), ("pay", 2), (None, 4)]
    counts = memory.count_events(by=["metadata.release", "created_day"], user=user, timezone="Pacific/Kiritimati")
    assert (counts["v2", date(2020, 1, 2)], counts.total()) == (1, 7)


def test_integers_are_summed_exactly_across_requests(memory, user, order, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 3)
    order.add_many({"type": "paid", "body": {"cents": 2**53 - 1, "euros": 0.1}} for _ in range(10))
    total = memory.sum_events("body.cents", user=user).total()
    assert (total, type(total)) == (10 * (2**53 - 1), int)
    assert memory.sum_events("body.euros", user=user).total() == pytest.approx(1, abs=1e-15)


@pytest.mark.parametrize("most_scanned", [2, 100])
@pytest.mark.parametrize("timezone", [None, "UTC"])
def test_every_figure_of_a_day_is_added_up_over_its_hours(memory, user, order, monkeypatch, timezone, most_scanned):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", most_scanned)
    noon = datetime(2020, 1, 1, 12)  # noqa: DTZ001 -- noon in the zone of the days
    times = [noon.replace(hour=hour, tzinfo=timezone and UTC) for hour in (11, 12, 13)]
    order.add_many({"type": "call", "body": {"cost": [2, "free"]}, "created": created} for created in times)

    query = {"by": "created_day", "user": user, "timezone": timezone}
    sums = memory.sum_events("body.cost", **query)
    assert (memory.count_events(**query), sums, sums.not_numbers) == ({noon.date(): 3}, {noon.date(): 6}, 3)


def test_a_sum_reports_the_values_that_are_not_numbers(memory, user, order, caplog):
    costs = [2, [3, 4], None, "0.25", True, {"usd": 1}, [5, "x"]]
    order.add_many([*({"type": "call", "body": {"cost": cost}} for cost in costs), {"type": "other"}])
    sums = memory.sum_events("body.cost", by="type", user=user)
    assert (sums, sums.not_numbers) == ({"call": 14, "other": 0}, 4)
    assert caplog.messages == ["the sum of body.cost leaves out values that are not numbers: 4"]

    assert memory.sum_events("body.cots", user=user).total() == 0
    assert "has a number at body.cots" in caplog.messages[-1]
    caplog.clear()
    assert memory.sum_events("body.cost", user=user, type="lost") == {}
    assert memory.sum_events("body.cost", user=user, where={"sequence": 0}) == {(): 2}
    assert not caplog.messages


@pytest.mark.parametrize(
    ("path", "by", "error"),
    [
        ("cost", (), "^sum: must be a path that begins with `body.`"),
        ("", (), "^sum: must be a path"),
        ("body.a,body.b", (), "^sum: must be one path"),
        ("body.items.price", "body.items.sku", "^sum: .*select one item"),
        ("body.huge", (), "too large"),
    ],
)
def test_a_sum_that_would_be_wrong_is_refused(memory, user, order, path, by, error):
    order.add("bought", {"items": [{"sku": "a", "price": 1}, {"sku": "b", "price": 2}], "huge": [1e308, 1e308]})
    with pytest.raises(Invalid, match=error):
        memory.sum_events(path, by=by, user=user)
    assert memory.sum_events("body.items.0.price", by="body.items.0.sku", user=user) == {"a": 1}


@pytest.mark.parametrize(("module", "most_scanned"), [(event_counts, 2), (served_counts, 100)])
def test_too_many_groups_of_a_path_are_refused_with_advice(memory, user, module, most_scanned, monkeypatch):
    monkeypatch.setattr(module, "MOST_GROUPS", 4)
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", most_scanned)
    for number in range(8):
        memory.session(f"run-{number}", user=user).add("call", {"id": number, "lane": number % 4})
    with pytest.raises(Invalid, match=r"^by: .*choose a path with fewer different values"):
        memory.count_events(by="body.id", user=user)
    assert len(memory.count_events(by="body.lane", user=user)) == 4
    assert len(memory.count_events(by="session", user=user)) == 8


def test_a_group_that_no_event_has_is_reported_as_a_possible_typo(memory, user, order, caplog):
    order.add_many([{"type": "call", "body": {"tool": "pay"}}, {"type": "note"}])
    assert memory.count_events(by=["body.tool", "body.tol"], user=user) == {("pay", None): 1, (None, None): 1}
    assert caplog.messages == ["none of the matching events has a value at body.tol; check the path"]
