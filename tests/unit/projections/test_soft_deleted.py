"""A soft-deleted session never reappears after a replay, restore, rebuild, late write or retry.

Its events are hidden with it, because the gateway reads the session first. `tests/system/erasure/test_soft_deleted.py`
tries every route.
"""

from __future__ import annotations

import asyncio
import copy
from typing import Any

import pytest

from mnemolog.domain.codec import decode_outcome
from mnemolog.domain.ports.queries import EventFilter, SessionFilter
from mnemolog.domain.values.outcomes import Accepted, Reason, Rejected
from mnemolog.domain.values.rules import Rules
from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.doubles.store import MemoryStore
from tests.support.given import KEY
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    append_events,
    change,
    create_session,
    create_space,
    delete_event,
    delete_session,
    event,
    update_events,
    update_session,
)

pytestmark = pytest.mark.unit


class Scene:
    """A projected session with two events, whose deletion is not projected yet."""

    def __init__(self) -> None:
        self.line = Pipeline()
        self.space = self.line.say(create_space("u1"))
        self.session = self.line.say(create_session(self.space, deduplication_key="k"))
        self.append = append_events(self.space, self.session, event("one"), event("two"))
        self.line.say(self.append)
        self.line.project()
        self.snapshot = copy.deepcopy(self.line.snapshots[0])
        self.line.sequencings[0].save()
        self.saved = copy.deepcopy(self.line.snapshots[0])
        self.views = copy.deepcopy(self.line.store)
        self.zombie = Projector(self.line.log, self.line.store)
        self.line.say(delete_session(self.space, self.session))

    def list_hidden(self, store: MemoryStore) -> bool:
        """Return whether the session is hidden from lookups, session lists and the list of due extractions."""

        async def read() -> list[Any]:
            queries = StoreQueries(store)
            sessions = await queries.sessions("acme", self.space, SessionFilter(), 0, 100)
            keyed = await queries.sessions("acme", self.space, SessionFilter(deduplication_key="k"), 0, 100)
            waiting = await queries.extractions("acme", self.space, 0, 100)
            pages = [sessions, keyed, waiting]
            alone = await queries.session("acme", self.space, self.session)
            return [alone, *(page.total for page in pages), *(len(page.items) for page in pages)]

        return not any(asyncio.run(read()))

    def refused(self) -> None:
        for command in (
            append_events(self.space, self.session, event("three")),
            update_events(self.space, self.session, change(0, "else")),
            delete_event(self.space, self.session, 0),
            update_session(self.space, self.session, description="else"),
            delete_session(self.space, self.session),
        ):
            assert self.line.ask(command).reason is Reason.NOT_FOUND


@pytest.fixture
def scene() -> Scene:
    return Scene()


def projected(scene: Scene, store: MemoryStore) -> MemoryStore:
    """Project the whole log into a store, with a new projector."""
    projector = Projector(scene.line.log, store)

    async def whole() -> None:
        while await projector.step():
            pass

    asyncio.run(whole())
    return store


def test_a_soft_deleted_session_is_hidden_from_reads_and_rejects_writes(scene: Scene) -> None:
    assert not scene.list_hidden(scene.line.store)
    scene.line.project()
    assert scene.list_hidden(scene.line.store)
    scene.refused()


def test_a_rebuild_keeps_the_session_hidden(scene: Scene) -> None:
    assert scene.list_hidden(projected(scene, MemoryStore()))
    scene.line.log.compact(0)
    assert scene.list_hidden(projected(scene, MemoryStore()))


def test_restored_older_views_hide_the_session_once_they_catch_up(scene: Scene) -> None:
    """A restored store is not queried until its checkpoint has caught up."""
    assert not scene.list_hidden(scene.views)
    assert scene.list_hidden(projected(scene, scene.views))


def test_a_stale_projector_does_not_bring_the_session_back(scene: Scene) -> None:
    """The stale projector reapplies earlier facts, which the store ignores as already applied."""
    scene.line.project()
    asyncio.run(scene.zombie.step())
    assert scene.list_hidden(scene.line.store)


@pytest.mark.parametrize("state", ["none", "of the beginning", "of before"])
def test_a_restarted_sequencer_still_rejects_writes_to_the_session(scene: Scene, state: str) -> None:
    """The sequencer replays to the end of the log first, whichever snapshot it starts from."""
    found = {"none": MemorySnapshot(KEY), "of the beginning": scene.snapshot, "of before": scene.saved}[state]
    sequencing = SequencerLoop(scene.line.log, lambda: found, Rules())
    asyncio.run(sequencing.start())
    scene.line.sequencings[0] = sequencing
    scene.refused()
    scene.line.project()
    assert scene.list_hidden(scene.line.store)


def test_a_retried_write_returns_its_original_result_and_restores_nothing(scene: Scene) -> None:
    line = scene.line
    records = asyncio.run(line.log.commands(0, 0, 100))
    before = len(line.facts())
    results = []
    for record in records[1:3]:
        asyncio.run(line.log.append(0, [record]))
        transaction = asyncio.run(line.sequencings[0].step())
        assert transaction is not None
        results.append(decode_outcome(transaction.outcomes[-1]).result)
    assert all(isinstance(result, Accepted) and result.repeated for result in results)
    assert [record for record in line.facts()[before:] if record.key != "position"] == []
    line.project()
    assert scene.list_hidden(line.store)


def test_a_soft_deleted_sessions_key_can_be_reused(scene: Scene) -> None:
    new = scene.line.say(create_session(scene.space, deduplication_key="k"))
    scene.line.project()
    assert new != scene.session
    events = asyncio.run(StoreQueries(scene.line.store).events("acme", new, EventFilter()))
    assert events.total == 0
    again = scene.line.ask(create_session(scene.space, deduplication_key="k"))
    assert isinstance(again, Rejected)
    assert again.existing == new


def test_a_deleted_session_is_listed_as_awaiting_erasure_only_for_its_own_tenant(scene: Scene) -> None:
    index = StoreRetentionIndex(scene.line.store)
    assert not asyncio.run(index.hidden_of("acme"))
    scene.line.project()
    assert [(hidden.kind, hidden.id) for hidden in asyncio.run(index.hidden_of("acme"))] == [("session", scene.session)]
    assert not asyncio.run(index.hidden_of("other"))


def test_a_malformed_id_matches_no_session_or_space(scene: Scene) -> None:
    queries = StoreQueries(scene.line.store)
    assert asyncio.run(queries.live("acme", "session", scene.session))
    assert not asyncio.run(queries.live("acme", "session", "no-id"))
    assert not asyncio.run(queries.live("acme", "space", "no-id"))
