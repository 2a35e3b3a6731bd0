"""Random queries for events and sessions agree with a plain Python filter, on SQLite and on partitions in Redis."""

import json
import random
from collections import Counter
from itertools import product

import pytest

from mnemolog.domain.aggregates.named_session import AddEvent, AgentEvent, EventOwner
from mnemolog.domain.aggregates.session_commands import NamedEventChange
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.times import to_text
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.service.events import event_pages
from mnemolog.workers.log.sqlite.log import connect
from tests.support import sample_commands as commands
from tests.support.event_queries import open_services, read_all
from tests.support.pipeline import Pipeline
from tests.support.redis_stores import PassingRedisStore
from tests.support.store_story import story

pytestmark = pytest.mark.contract

USERS, SESSIONS, AGENTS, TYPES = ("ann", "anna", "bo", "cy", "dee"), "ab", ("shop", "bank"), ("paid", "paid late", "x")
CONDITIONS = [
    (None, lambda _: True),
    ({"body.n": 1}, lambda event: event["body"]["n"] == 1),
    ({"body.calls.name": "cancel"}, lambda event: "cancel" in [call["name"] for call in event["body"]["calls"]]),
    ({"body": {"$icontains": "LOOK"}}, lambda event: "look" in json.dumps(event["body"])),
    ({"created": {"$lt": "2021-01-01"}}, lambda event: event["created"] < "2021"),
    ({"$or": [{"type": "x"}, {"sequence": {"$gte": 9}}]}, lambda event: event["type"] == "x" or event["sequence"] >= 9),
]


class History:
    """Random writes, updates and erasures, with the events and sessions that remain kept in plain lists."""

    def __init__(self, partitions, seed):
        self.pipeline, self.rng = Pipeline(partitions), random.Random(seed)
        self.events, self.stored, self.sessions = [], {}, []
        for step in range(130):
            act = self.rng.choices([self.append, self.update, self.erase_event], [5, 2, 1])[0]
            if step in {60, 110}:
                act = self.erase_session
            (act if len(self.events) > 9 else self.append)()

    def make_body(self):
        names = self.rng.choices(["cancel", "look_up", "pay"], k=self.rng.randrange(3))
        return {"n": self.rng.randrange(3), "calls": [{"name": name} for name in names]}

    def append(self):
        choose = self.rng.choice
        user, created = choose(USERS), choose([None, f"2020-01-{choose(range(1, 29)):02}T00:00:00.000000Z"])
        event = {"session": choose(SESSIONS), "agent": choose(AGENTS), "type": choose(TYPES), "body": self.make_body()}
        part = AgentEvent(**event, **({"created": created} if created else {}))
        facts = self.pipeline.decide(
            AddEvent(target=EventOwner(user=user), parts=(part,) * choose([1, 3])), "acme"
        ).facts
        for fact in facts:
            time, identifier, sequence = to_text(fact.time), own_id(fact.stream), int(own_id(fact.subject))
            ids = {"user": user, "session_id": identifier, "sequence": sequence}
            writing = {"writer": "client/sb", "stored": time, "withdrawn": False, "metadata": {}}
            self.events.append({**event, **ids, **writing, "created": created or time, "updated": time})
            self.stored[identifier, sequence] = time
        if identifier not in self.sessions:
            self.sessions.append(identifier)

    def locate(self, event):
        self.pipeline.project()
        rows = (row for rows in self.pipeline.store.all_rows.values() for row in rows.values())
        return next(row["space"] for row in rows if row.get("id") == event["session_id"]), event["session_id"]

    def update(self):
        event = self.rng.choice(self.events)
        new = {"type": self.rng.choice(TYPES), "body": self.make_body()}
        change = NamedEventChange(named=True, sequence_id=event["sequence"], **new)
        result = self.pipeline.decide(commands.update_events(*self.locate(event), change, user=event["user"]), "acme")
        event.update(new, updated=to_text(result.facts[0].time))

    def erase_event(self):
        event = self.events.pop(self.rng.randrange(len(self.events)))
        self.pipeline.say(commands.delete_event(*self.locate(event), event["sequence"], event["user"]))

    def erase_session(self):
        event = self.rng.choice(self.events)
        if self.rng.random() < 0.5:
            self.pipeline.say(commands.erase("session", event["session_id"]))
        else:  # Its rows stay in the indexes.
            self.pipeline.say(commands.delete_session(*self.locate(event), event["user"]))
        self.sessions.remove(event["session_id"])
        self.events = [other for other in self.events if other["session_id"] != event["session_id"]]

    def choose_query(self):
        """Return random filters, and the events that they select."""
        choose = self.rng.choice
        equal = {"user": choose([None, choose(USERS)]), "type": choose([None, choose(TYPES)])}
        equal |= {"agent": choose([None, choose(AGENTS)]), "session": equal["user"] and choose([None, *SESSIONS])}
        equal = {name: value for name, value in equal.items() if value}
        since, until = sorted(self.rng.choices(list(self.stored.values()), k=2))
        since, until, (where, holds) = choose([None, since]), choose([None, until]), choose(CONDITIONS)
        order = choose(["oldest", "newest"])

        expected = [
            event
            for event in self.events[:: 1 if order == "oldest" else -1]
            if (since or "") <= self.stored[event["session_id"], event["sequence"]] <= (until or "9")
            and equal.items() <= {name: event[name] for name in equal}.items()
            and holds(event)
        ]
        return equal | {"since": since, "until": until, "where": where, "order": order}, expected


@pytest.fixture(params=["sqlite", "redis"])
def store(request, tmp_path):
    if request.param == "redis":
        return PassingRedisStore()
    return SqliteStore(lambda: connect(tmp_path / "m.db", durable=False))


@pytest.fixture(params=[1, 2])
def history(request, store):
    return History(1 if isinstance(store, SqliteStore) else 8, request.param)


@story
async def test_random_filters_orders_and_page_sizes_agree_with_a_plain_filter(store, history, monkeypatch):
    services, choose = await open_services(store, history.pipeline), history.rng.choice
    found = 0
    for _ in range(60):
        monkeypatch.setattr(event_pages, "ROWS_AT_ONCE", choose([5, 64]))
        monkeypatch.setattr(event_pages, "_MAX_SCANNED", choose([11, 2_000]))
        filters, expected = history.choose_query()
        assert await read_all(services, "events.page", **filters, limit=choose([1, 7, 1_000])) == expected, filters
        found += bool(expected)
    assert found > 30

    for user, limit in ((None, 1), (None, 50), ("ann", 1)):
        listed = await read_all(services, "events.list_sessions", user=user, where={"events": {"$gt": 0}}, limit=limit)
        used = {event["session_id"] for event in history.events if user in {None, event["user"]}}
        assert [session["id"] for session in listed] == [one for one in history.sessions[::-1] if one in used]


@story
async def test_random_counts_and_sums_agree_with_a_plain_calculation(store, history, monkeypatch):
    services, choose = await open_services(store, history.pipeline), history.rng.choice
    groups = {
        "session": lambda event: {event["session"]},
        "created_day": lambda event: {event["created"][:10]},
        "body.n": lambda event: {event["body"]["n"]},
        "body.calls.name": lambda event: {call["name"] for call in event["body"]["calls"]} or {None},
    }
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 11)
    for _ in range(30):
        filters, events = history.choose_query()
        del filters["order"]
        if "type" not in filters and choose([True, False]):
            filters["type"] = history.rng.sample(TYPES, 2)
            events = [event for event in events if event["type"] in filters["type"]]
        by = history.rng.sample(list(groups), choose([1, 2]))

        expected, reported = Counter(), Counter()
        for event in events:
            for key in product(*(groups[name](event) for name in by)):
                expected.update({(key, "count"): 1, (key, "sum"): event["body"]["n"]})
        for row in await read_all(services, "events.count", **filters, by=",".join(by), sum="body.n"):
            reported.update({(tuple(row[name] for name in by), figure): row[figure] for figure in ("count", "sum")})
        assert reported == expected, (filters, by)
