"""Queries over four partitions give the same rows, order and counts as over one."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest

from mnemolog.domain.ports.queries import EventFilter, Filter, SessionFilter
from mnemolog.domain.ports.storage import Match
from mnemolog.domain.values.records import Position
from mnemolog.projections.queries import StoreQueries
from tests.support import sample_commands
from tests.support.doubles.store import MemoryStore
from tests.support.partitioned_queries import Deployment

pytestmark = pytest.mark.unit

AGENTS, INVOKERS, GROUPS = ("bot", "cat"), ("ann", "bob", "cyd", "dan"), ("g1", "g2")


async def filled(partitions: int, *, ties: bool = False) -> Deployment:
    dice = random.Random(5)
    here = Deployment(partitions, ties=ties)
    for n in range(120):
        owner = {"agent": dice.choice(AGENTS), "invoker": dice.choice(INVOKERS)}
        text = f"{'tea' if n % 3 else 'Tea'} {n} 100%"
        tenant = "acme" if n % 5 else "bolt"
        if n % 2:
            await here.say(sample_commands.add_memory(text, metadata={"n": n} if n % 7 else None, **owner), tenant)
        else:
            role = dice.choice(["USER", "TOOL"])
            await here.say(sample_commands.add_message(text, group=dice.choice(GROUPS), role=role, **owner), tenant)
    for user in ("u1", "u2"):
        for n in range(12):
            await here.say(sample_commands.create_space(user, deduplication_key=f"k{n}" if n % 2 else None))
    for memory in here.ids["memory"][::9]:
        await here.say(sample_commands.delete_memory(memory))
    for n in range(3):
        await here.say(sample_commands.create_client(f"client{n}"), f"t{n}")
    space = here.ids["space"][0]
    for n in range(5):
        await here.say(
            sample_commands.create_session(
                space, description=f"Talk {n}", deduplication_key=f"s{n}", participants=[f"p{n % 2}"]
            )
        )
    session = here.ids["session"][0]
    for n in range(9):
        await here.say(
            sample_commands.append_events(space, session, sample_commands.event(f"e{n}", by="p0", type=f"t{n % 2}"))
        )
    await here.say(sample_commands.delete_event(space, session, 4))
    return here


@pytest.fixture(scope="module")
def both() -> tuple[Deployment, Deployment]:
    """Return two deployments with the same data, with one and four partitions."""
    one, four = asyncio.run(filled(1)), asyncio.run(filled(4))
    assert len(four.workers) == 4
    return one, four


CONTAINS = ((), (Match("content", "tea"),), (Match("content", "100%"), Match("metadata", '"n":3')))
FILTERS = [
    Filter(agent, invoker, group, role, contains)
    for agent in (None, *AGENTS)
    for invoker in (None, "ann", "nobody")
    for group in (None, "g1")
    for role in (None, "TOOL")
    for contains in CONTAINS
]


async def asked(here: Deployment, what: str, wanted: Filter) -> list[Any]:
    """Run a list query, check it against its pages and count, and return the rows."""
    listed, count = getattr(here.queries, what), getattr(here.queries, f"count_{what}")
    whole = [dict(row) for row in await listed("acme", wanted, 0, None)]
    pages = [dict(row) for skip in range(0, len(whole) + 7, 7) for row in await listed("acme", wanted, skip, 7)]
    assert pages == whole
    assert await count("acme", wanted) == len(whole)
    assert await listed("acme", wanted, 3, 0) == []
    assert whole == sorted(whole, key=lambda row: (row["created"], row["id"]))
    return whole


@pytest.mark.parametrize("what", ["memories", "messages"])
def test_lists_and_counts_are_the_same_over_one_partition_and_over_four(
    what: str, both: tuple[Deployment, Deployment]
) -> None:

    async def compared() -> int:
        total = 0
        for wanted in FILTERS:
            if what == "memories" and (wanted.group or wanted.role):
                continue
            one, four = [await asked(here, what, wanted) for here in both]
            assert [{**row, "source": 0} for row in one] == [{**row, "source": 0} for row in four], wanted
            for row in one:
                assert wanted.agent in {None, row["agent"]}
                assert wanted.invoker in {None, row["invoker"]}
                assert wanted.group in {None, row.get("group")}
                assert wanted.role in {None, row.get("role")}
                assert all(match.text in (row[match.field] or "") for match in wanted.contains)
            total += len(one)
        return total

    assert asyncio.run(compared()) > 100


@pytest.mark.parametrize("what", ["memories", "messages"])
def test_equal_timestamps_in_several_partitions_are_ordered_by_id(what: str) -> None:
    """Otherwise pages could repeat or skip a row."""

    async def compared() -> None:
        here = await filled(4, ties=True)
        rows = await asked(here, what, Filter())
        assert len({row["created"] for row in rows}) < len(rows) == len({row["id"] for row in rows})

    asyncio.run(compared())


def test_erased_items_appear_in_no_list_or_count(both: tuple[Deployment, Deployment]) -> None:

    async def asked(here: Deployment) -> None:
        gone = set(here.ids["memory"][:60:9])
        listed = await here.queries.memories("acme", Filter(), 0, None)
        assert gone
        assert not gone & {row["id"] for row in listed}
        for identifier in gone:
            assert await here.queries.memory("acme", identifier) is None

    for here in both:
        asyncio.run(asked(here))


def test_items_are_found_by_id_only_in_their_own_tenant(both: tuple[Deployment, Deployment]) -> None:

    async def asked(here: Deployment) -> None:
        queries = here.queries
        for row in await queries.memories("acme", Filter(), 0, None):
            assert await queries.memory("acme", row["id"]) == row
            assert await queries.memory("bolt", row["id"]) is None
        for message in await queries.messages("bolt", Filter(), 0, None):
            assert await queries.message("bolt", message["id"]) == message
            assert await queries.message("acme", message["id"]) is None
        space = here.ids["space"][0]
        found = await queries.space("acme", "u1", space)
        assert found is not None
        assert found["id"] == space
        assert await queries.space("acme", "u2", space) is None
        assert await queries.space("bolt", "u1", space) is None
        for wrong in ("", "x", "00000000-0000-4000-8000-000000000000", here.ids["group"][0]):
            assert await queries.memory("acme", wrong) is None
            assert await queries.space("acme", "u1", wrong) is None
            assert (await queries.events("acme", wrong, EventFilter())).total == 0
            assert (await queries.sessions("acme", wrong, SessionFilter(), 0, 9)).total == 0

    for here in both:
        asyncio.run(asked(here))


def test_spaces_are_listed_over_all_partitions(both: tuple[Deployment, Deployment]) -> None:

    async def asked(here: Deployment) -> list[Any]:
        answers: list[Any] = []
        for user in ("u1", "u2", "u3"):
            whole = await here.queries.spaces("acme", user, None, 0, 100)
            pages = [await here.queries.spaces("acme", user, None, skip, 5) for skip in (0, 5, 10)]
            assert [row for page in pages for row in page.items] == list(whole.items)
            assert {page.total for page in pages} == {whole.total} == {0 if user == "u3" else 12}
            keyed = await here.queries.spaces("acme", user, "k3", 0, 100)
            assert keyed.total == len(keyed.items) == (0 if user == "u3" else 1)
            answers += [[row["created"] for row in whole.items], [row["deduplication_key"] for row in keyed.items]]
        return answers

    one, four = [asyncio.run(asked(here)) for here in both]
    assert one == four


def test_sessions_and_events_are_read_in_their_spaces_partition(both: tuple[Deployment, Deployment]) -> None:

    async def asked(here: Deployment) -> None:
        queries, space, session = here.queries, here.ids["space"][0], here.ids["session"][0]

        async def listed(wanted: SessionFilter, skip: int = 0, limit: int = 100) -> tuple[list[str | None], int]:
            page = await queries.sessions("acme", space, wanted, skip, limit)
            return [row["description"] for row in page.items], page.total

        assert await listed(SessionFilter()) == ([f"Talk {n}" for n in range(5)], 5)
        assert await listed(SessionFilter(), 1, 2) == (["Talk 1", "Talk 2"], 5)
        assert await listed(SessionFilter(("p1",))) == (["Talk 1", "Talk 3"], 2)
        assert await listed(SessionFilter(("p1", "p0")), 4, 9) == (["Talk 4"], 5)
        assert await listed(SessionFilter(description="tALK 3")) == (["Talk 3"], 1)
        assert await listed(SessionFilter(deduplication_key="s2")) == (["Talk 2"], 1)
        assert await listed(SessionFilter(("p1",), "talk", "s2")) == ([], 0)

        async def events(wanted: EventFilter) -> tuple[list[int], int]:
            page = await queries.events("acme", session, wanted)
            return [row["sequence"] for row in page.items], page.total

        left = [0, 1, 2, 3, 5, 6, 7, 8]
        assert await events(EventFilter()) == (left, 8)
        assert await events(EventFilter(skip=2, limit=3)) == ([2, 3, 5], 8)
        assert await events(EventFilter(last=3)) == ([6, 7, 8], 8)
        assert await events(EventFilter("t0")) == ([0, 2, 6, 8], 4)
        assert await events(EventFilter("t0", last=2)) == ([6, 8], 4)
        assert await events(EventFilter("none")) == ([], 0)
        rows = await queries.event_rows("acme", session, [8, 4, 0, 99])
        assert [row and row["sequence"] for row in rows] == [8, None, 0, None]

    for here in both:
        asyncio.run(asked(here))


def test_credentials_and_policies_are_found_in_any_partition(both: tuple[Deployment, Deployment]) -> None:

    async def asked(here: Deployment) -> None:
        found = [row["tenant"] for n in range(3) if (row := await here.queries.find_client(f"client{n}", bool))]
        assert found == ["t0", "t1", "t2"]
        assert await here.queries.find_client("client9", bool) is None
        assert len(await here.queries.all_clients()) == 3
        assert await here.queries.token("ab" * 32) is None
        assert all(value in (None, {}) for value in (await here.queries.policy("t0")).values())

    for here in both:
        asyncio.run(asked(here))


def test_position_checks_use_each_partitions_own_checkpoint(both: tuple[Deployment, Deployment]) -> None:

    async def asked(here: Deployment) -> None:
        for where, (sequencing, _) in here.workers.items():
            position = sequencing.state.position
            assert await here.queries.has_reached(position, where)
            assert not await here.queries.has_reached(Position(position.epoch, position.offset + 1), where)
        assert not await StoreQueries(MemoryStore(), here.n).has_reached(Position(0, 0), 0)

    for here in both:
        asyncio.run(asked(here))
