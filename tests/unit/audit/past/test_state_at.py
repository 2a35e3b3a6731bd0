"""Replaying to any moment gives the state that the views had then, and reports what was erased since."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

import pytest

from mnemolog.audit.log_reader import AuditSubject
from mnemolog.audit.past.state_at import Moment, PastState, ReplayPlan, replay_state
from mnemolog.domain.ports.audit import InvalidQuestion
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.times import to_text
from mnemolog.projections.projector import Projector, project
from tests.support.doubles.store import MemoryStore
from tests.support.given import NOON
from tests.support.histories import Told
from tests.support.logs import read_facts
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    add_message,
    append_events,
    create_session,
    create_space,
    delete_event,
    delete_memory,
    delete_space,
    erase_owner,
    erase_range,
    update_memory,
)

pytestmark = pytest.mark.unit


def then(line: Pipeline, about: AuditSubject, moment: Moment) -> PastState:
    """Replay the pipeline's log up to a moment."""
    return asyncio.run(replay_state(line.log, about, ReplayPlan(line.partitions, moment, project)))


def contents(found: PastState) -> list[Any]:
    return [row.fields["content"] for row in found.rows]


async def _at_every_moment(seed: int) -> None:
    told = await Told(seed, partitions=1).more(150)
    store = MemoryStore()
    projector, tenants = Projector(told.log, store), ("acme", "acme/client", "bolt")
    live: list[tuple[Position, dict[str, Any]]] = []
    records = [record for record in await read_facts(told.log, 0) if record.value and "source" in record.headers]
    ends = {r.headers["source"]: r.offset for r in records}
    erased = {record.key for record in await read_facts(told.log, 0) if record.value is None}
    for source, offset in ends.items():
        cut = MemoryStore()
        projector = Projector(_Cut(told.log, offset + 1, erased), cut)  # type: ignore[arg-type]
        while await projector.step():
            pass
        live.append((Position.parse(source), dict(cut.all_rows.get(0, {}))))
    for position, rows in live[:: max(1, len(live) // 12)]:
        found: dict[str, Any] = {}
        being_erased = set()
        for tenant in tenants:
            state = await replay_state(
                told.log, AuditSubject(tenant=tenant), ReplayPlan(1, Moment(position=position), project)
            )
            found |= {row.key: row for row in state.rows}
            being_erased |= {lost.stream for lost in state.lost if not lost.versions}
        assert found.keys() <= rows.keys()
        hidden = rows.keys() - found.keys() - being_erased
        gone = [row for key, row in rows.items() if _kind(key) == "owner"]
        for key in hidden:
            row = rows[key]
            below = [one["below"] for one in gone if row.items() >= {n: one[n] for n in ("agent", "invoker")}.items()]
            parent = "/session/" in key or row.get("ordinal", 0) < max(below, default=0)
            internal = _kind(key) in {"hidden", "owner", "group", "erasure", "trace"}
            assert parent or internal, f"no hidden parent hides {key}"
        for key, row in found.items():
            assert {n: v for n, v in row.fields.items() if n != "session"} == rows[key]


def _kind(key: str) -> str:
    return key.split("/")[-2]


class _Cut:
    """A log truncated at an offset, with later erasures applied."""

    def __init__(self, log: Any, end: int, erased: set[str]) -> None:
        self._log, self._end, self._erased = log, end, erased

    async def facts(self, partition: int, start: int, limit: int) -> Any:
        records = [r for r in await self._log.facts(partition, start, limit) if r.offset < self._end]
        return [replace(r, value=None) if r.key in self._erased else r for r in records]

    async def end(self, partition: int) -> int:
        del partition
        return self._end


@pytest.mark.parametrize("seed", [1, 2])
def test_replaying_to_a_position_reproduces_the_views_at_that_time(seed: int) -> None:
    asyncio.run(_at_every_moment(seed))


def test_replaying_to_before_an_update_returns_the_old_text() -> None:
    line = Pipeline()
    memory = line.say(add_memory("likes tea"))
    line.say(update_memory(memory, content="likes coffee"))
    about = AuditSubject(stream=memory)
    times = [NOON + 1_000, NOON + 2_000]
    assert contents(then(line, about, Moment(time=times[0] - 1))) == []
    assert contents(then(line, about, Moment(time=times[0]))) == ["likes tea"]
    assert contents(then(line, about, Moment(time=times[1]))) == ["likes coffee"]
    assert contents(then(line, about, Moment(position=Position(0, 0)))) == ["likes tea"]
    assert contents(then(line, about, Moment.parse("0:1"))) == ["likes coffee"]
    assert contents(then(line, about, Moment.parse(to_text(times[0])))) == ["likes tea"]


def test_guarantee_7_a_replay_reports_data_that_was_erased_later_as_erased() -> None:
    """Even after compaction, the replay shows who erased the item and when, but none of its text."""
    line = Pipeline()
    kept = line.say(add_memory("kept"))
    gone = line.say(add_memory("a secret"))
    line.say(delete_memory(gone))
    held = then(line, AuditSubject(owner=("acme", "bot", "ann")), Moment(time=NOON + 2_000))
    line.log.compact(0, nulls=True)
    found = then(line, AuditSubject(owner=("acme", "bot", "ann")), Moment(time=NOON + 2_000))
    assert [row.fields["id"] for row in found.rows] == [kept]
    assert (held.rows, held.lost) == (found.rows, found.lost), "also while the log still holds it"
    (lost,) = found.lost
    assert not lost.owned, "whose it was is not known any more"
    assert (lost.stream, lost.versions, lost.sure) == (f"acme/memory/{gone}", (0,), True)
    assert (lost.erased.actor, lost.erased.command) == ("client/sb", "command-3")
    before = then(line, AuditSubject(tenant="acme"), Moment(time=NOON + 1_500))
    assert before.lost == [], "it was written later"
    assert then(line, AuditSubject(tenant="acme"), Moment(time=NOON + 3_000)).lost == [], "it was erased by then"


def test_guarantee_7_a_message_replay_lists_only_its_own_erasure_after_a_bulk_erasure() -> None:
    line = Pipeline()
    line.say(add_message("first"))
    second = line.say(add_message("second")).removeprefix("message/")
    owner = line.say(erase_owner())
    line.say(erase_range("owner", owner))
    about, moment = AuditSubject(stream=second), Moment(time=NOON + 2_000)
    held = then(line, about, moment)
    line.log.compact(0, nulls=True)
    found = then(line, about, moment)
    assert (held.rows, held.lost) == (found.rows, found.lost)
    assert [(lost.subject, lost.sure) for lost in found.lost] == [(f"message/{second}", True)]


def test_a_position_is_rejected_if_the_tenant_spans_several_partitions() -> None:
    told = asyncio.run(Told(1, partitions=2).more(2))
    with pytest.raises(InvalidQuestion, match="specify a time"):
        asyncio.run(replay_state(told.log, AuditSubject(tenant="acme"), ReplayPlan(2, Moment.parse("0:1"), project)))


def test_an_erased_event_near_the_position_is_marked_as_uncertain() -> None:
    """With no neighbouring facts left, it is unknown whether the event existed at that position."""
    line = Pipeline()
    space = line.say(create_space())
    session = line.say(create_session(space))
    line.say(append_events(space, session))
    line.say(append_events(space, session))
    for number in (0, 1):
        line.say(delete_event(space, session, number))
        line.say(erase_range("session", session, f"event/{number}"))
    line.log.compact(0, nulls=True)
    found = then(line, AuditSubject(stream=session), Moment(position=Position(0, 2)))
    assert {lost.subject: lost.sure for lost in found.lost} == {"event/0": False, "event/1": False}
    assert [row.kind for row in found.rows] == ["session"]


def test_the_sessions_of_a_deleted_space_are_not_shown() -> None:
    line = Pipeline()
    space = line.say(create_space())
    line.say(append_events(space, line.say(create_session(space))))
    line.say(add_message("hello"))
    about = AuditSubject(tenant="acme")
    assert [row.kind for row in then(line, about, Moment()).rows] == ["space", "session", "event", "message"]
    line.say(delete_space(space))
    assert [row.kind for row in then(line, about, Moment()).rows] == ["message"]
