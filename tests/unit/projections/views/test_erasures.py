"""What an owner's erasure hides, and the rows that track pending erasures and due work."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from mnemolog.domain.codec import decode_command
from mnemolog.domain.erasure.ranges import EraseRange, EraseTarget
from mnemolog.domain.ports.queries import Filter, PageEnd
from mnemolog.domain.ports.storage import Match
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.projections.projector import project
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.views import keys
from mnemolog.workers.retention.eraser import ACTOR, proposals
from tests.support.doubles.store import MemoryStore
from tests.support.given import Story, given
from tests.support.sample_commands import (
    add_memory,
    add_message,
    append_events,
    change,
    complete_extraction,
    create_session,
    create_space,
    delete_event,
    delete_memory,
    delete_session,
    delete_space,
    erase,
    erase_owner,
    erase_range,
    execute,
    set_retention,
    update_events,
    update_memory,
    update_session,
)

pytestmark = pytest.mark.unit
IDLE = {"type": "soft_delete", "trigger": {"idle": 60}}


def views(story: Story) -> MemoryStore:
    """Return the views for the facts written so far."""
    store = MemoryStore()
    checkpoint: Any = (1, (0, 1))
    ops = [op for fact, _ in story.log for op in project(fact)]
    asyncio.run(store.apply(0, 0, ops, checkpoint))
    return store


def index(story: Story, name: str) -> list[tuple[int, dict[str, Any]]]:
    """Return the (score, row) pairs in an index."""
    return [(score, dict(row)) for score, _, row in asyncio.run(views(story).page(0, name))]


def test_guarantee_7_an_erasure_hides_an_owner_in_every_read() -> None:
    """Other owners' data and later writes stay visible."""
    story = given(add_memory("mine"), add_message("mine"), add_memory("theirs", invoker="bob"))
    story.when(erase_owner()).when(add_memory("since"))
    queries = StoreQueries(views(story))
    memories = [fact.subject for fact, _ in story.log if fact.stream.startswith("acme/memory/")]
    message = story.log[1][0].subject.removeprefix("message/")

    async def reads() -> None:
        assert await queries.memory("acme", memories[0]) is None
        assert await queries.message("acme", message) is None
        for wanted in (Filter(), Filter(agent="bot"), Filter(contains=(Match("content", "i"),))):
            rows = await queries.memories("acme", wanted, 0, None)
            assert [row["content"] for row in rows] == ["theirs", "since"]
            assert [row["content"] for row in await queries.memories("acme", wanted, 1, 1)] == ["since"]
            assert await queries.count_memories("acme", wanted) == 2
        mine = Filter(agent="bot", invoker="ann")
        assert [row["content"] for row in await queries.memories("acme", mine, 0, 5)] == ["since"]
        assert await queries.count_memories("acme", mine) == 1
        assert await queries.messages("acme", mine, 0, 5) == []
        assert await queries.count_messages("acme", Filter()) == 0
        assert await queries.count_memories("acme", Filter(invoker="bob")) == 1

    asyncio.run(reads())


@pytest.mark.parametrize("owner", [{}, {"agent": "bot"}, {"invoker": "ann"}, {"agent": "bot", "invoker": "ann"}])
def test_guarantee_7_a_newest_first_list_hides_data_that_is_being_erased(owner) -> None:
    story = given(add_memory("bob 0", invoker="bob"), *(add_memory("hidden") for _ in range(5)))
    story.when(erase_owner()).when(add_memory("ann 1")).when(add_memory("bob 2", invoker="bob")).when(
        add_memory("ann 3")
    )
    queries = StoreQueries(views(story))
    texts, after = [], None
    while rows := asyncio.run(queries.memories("acme", Filter(**owner, newest_first=True), 0, 1, after)):
        texts += [row["content"] for row in rows]
        after = PageEnd(rows[-1]["created"], rows[-1]["id"])
    assert texts == (["ann 3", "ann 1"] if "invoker" in owner else ["ann 3", "bob 2", "ann 1", "bob 0"])


def test_hidden_entities_are_indexed_by_time_until_they_are_erased() -> None:
    story = given(create_space(), add_memory("small"))
    space = story.id("space")
    story.when(create_session(space)).when(append_events(space, story.id("session")))
    session = story.id("session")
    when = [
        story.when(command).facts[-1].time
        for command in (delete_event(space, session, 0), delete_session(space, session), delete_space(space))
    ]
    when.append(story.when(erase_owner()).facts[0].time)
    rows = index(story, keys.HIDDEN)
    assert [score for score, _ in rows] == when == [row["since"] for _, row in rows]
    assert [(row["kind"], row["id"], row["entry"], row["tenant"]) for _, row in rows[:3]] == [
        ("event", session, "0", "acme"),
        ("session", session, "", "acme"),
        ("space", space, "", "acme"),
    ]
    story.when(erase("session", session)).when(erase("space", space))
    while proposed := proposals(story.state, bytes):
        for record in proposed:
            story.when(decode_command(record).command, by=ACTOR)
    assert index(story, keys.HIDDEN) == []
    assert [key for key in views(story).all_rows[0] if "/erasure/" not in key] == []


def erase_space_in_ranges(story: Story, first_target: str | None = None) -> list[tuple[int, int]]:
    """Erase a space with a long session. Return the number of event rows and of hidden rows after each command."""
    space = story.when(create_space()).id("space")
    session = story.when(create_session(space)).id("session")
    for _ in range(6):
        story.when(append_events(space, session))
    story.when(erase("space", space))
    if first_target:
        story.when(EraseRange(target=EraseTarget(kind="session", id=session, limit=2)), by=ACTOR)

    counts = []
    while proposed := proposals(story.state, bytes, facts=2):
        for record in proposed:
            story.when(decode_command(record).command, by=ACTOR)
            event_rows = [key for key in views(story).all_rows[0] if "/event/" in key]
            counts.append((len(event_rows), len(index(story, keys.HIDDEN))))
    return counts


@pytest.mark.parametrize("first_target", [None, "session"])
def test_a_long_session_in_an_erased_space_stays_hidden_until_all_its_events_are_erased(
    first_target: str | None,
) -> None:
    counts = erase_space_in_ranges(given(), first_target)
    assert all(hidden for events, hidden in counts if events)
    assert counts[0][0] > 0
    assert counts[-1] == (0, 0)


def test_the_0_10_0_rules_erase_a_space_without_hiding_its_sessions() -> None:
    story = given(rules=Rules(hidden_sessions=False))
    assert any(events and not hidden for events, hidden in erase_space_in_ranges(story))


def test_a_large_memory_and_a_large_event_stay_pending_until_their_last_range(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mnemolog.domain.erasure.ranges.ERASE_LIMIT", 2)
    story = given(create_space(), add_memory())
    memory, space = story.id("memory"), story.id("space")
    story.when(update_memory(memory, content="a")).when(update_memory(memory, content="b")).when(delete_memory(memory))
    story.when(create_session(space)).when(append_events(space, story.id("session")))
    session = story.id("session")
    story.when(update_events(space, session, change(0, "x"))).when(delete_event(space, session, 0))
    left = []
    for command in [erase_range("memory", memory)] * 2 + [erase_range("session", session, "event/0")] * 2:
        left.append(len(index(story, keys.HIDDEN)))
        story.when(command, by=ACTOR)
    assert left == [2, 2, 1, 1]
    assert index(story, keys.HIDDEN) == []


def test_a_session_is_due_at_its_first_deadline_and_again_after_being_postponed() -> None:
    """Events do not move the deadline, but a postponed timer does. New strategies are checked immediately."""
    due = keys.due("soft_delete")
    story = given(create_space())
    created = story.when(create_session(story.id("space"), lifecycle_strategies=[IDLE])).facts[0].time
    session = story.id("session")
    story.when(append_events(story.id("space"), session))
    assert [score for score, _ in index(story, due)] == [created + 60 * SECOND]
    put_off = story.when(execute(session, "soft_delete", story.now), by="worker/retention").facts[0].payload
    assert [to_text(score) for score, _ in index(story, due)] == [put_off.due]  # type: ignore[attr-defined]
    fields: Any = {"lifecycle_strategies": [IDLE]}
    changed = story.when(update_session(story.id("space"), session, **fields)).facts[0].time
    assert [score for score, _ in index(story, due)] == [changed]
    story.when(execute(session, "soft_delete", 2 * story.now), at=changed + 90 * SECOND, by="worker/retention")
    assert index(story, due) == []


def test_a_due_extraction_is_listed_until_it_is_completed() -> None:
    strategy = {"type": "extract_memories", "trigger": {"eventCount": 1}, "opts": {"softDelete": False}}
    story = given(create_space())
    story.when(create_session(story.id("space"), lifecycle_strategies=[strategy]))
    assert index(story, keys.index("extractions", "acme")) == []
    due = story.when(append_events(story.id("space"), story.id("session"))).facts[-1].time
    for name in (keys.index("extractions", "acme"), keys.EXTRACTIONS):
        assert [(s, row["id"]) for s, row in index(story, name)] == [(due, story.id("session"))]
    story.when(complete_extraction(story.id("space"), story.id("session")))
    assert index(story, keys.index("extractions", "acme")) == index(story, keys.EXTRACTIONS) == []


def test_the_tenants_with_a_policy_are_listed_with_its_version() -> None:
    """The retention worker iterates over the tenants that have a policy."""
    story = given(set_retention(memory_days=3), set_retention(message_days=None))
    ((_, row),) = index(story, keys.POLICIES)
    assert (row["tenant"], row["version"], row["memory_days"], row["message_days"]) == ("acme", 1, 3, None)
