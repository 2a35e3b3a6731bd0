"""A user with many sessions can be read in pages, and does not block other users."""

import asyncio

import pytest

from mnemolog.domain.ports.people import SessionPaging
from mnemolog.domain.ports.queries import PageEnd
from mnemolog.projections import owner_paging, people
from mnemolog.projections.people import StorePeople
from mnemolog.projections.person_records import RecordFinder
from mnemolog.service.corrections.event_matches import EventSearch
from mnemolog.service.corrections.phrase_search import Finding
from mnemolog.service.errors import ServiceError
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_event, append_events, create_session, create_space, delete_space, event

pytestmark = pytest.mark.unit


class WatchedStore:
    """A store that counts reads. As in a data folder, a read never suspends its caller."""

    def __init__(self, store):
        self._store = store
        self.reads = 0

    def __getattr__(self, name):
        self.reads += 1
        return getattr(self._store, name)


@pytest.fixture(scope="module")
def pipeline():
    busy = Pipeline()
    busy.say(*(add_event(f"run-{number}") for number in range(60)))
    busy.project()
    return busy


async def preview_erasure(store):
    finder = RecordFinder(store)
    await finder.measure_sessions("acme", await finder.find_person("acme", "u1"))


@pytest.mark.parametrize(
    "read", [lambda store: StorePeople(store).person("acme", "u1"), preview_erasure], ids=["overview", "forget"]
)
def test_a_long_read_periodically_yields_to_other_requests(pipeline, read, monkeypatch):
    monkeypatch.setattr(owner_paging, "_SLICE_ITEMS", 2)
    store = WatchedStore(pipeline.store)

    async def count_reads_per_turn():
        task, counts = asyncio.create_task(read(store)), []
        while not task.done():
            store.reads = 0
            await asyncio.sleep(0)
            counts.append(store.reads)
        await task
        return counts

    counts = asyncio.run(count_reads_per_turn())
    assert sum(counts) > 60
    assert max(counts) < 20


def test_a_page_of_sessions_reads_only_those_sessions(pipeline):
    store = WatchedStore(pipeline.store)
    person = asyncio.run(StorePeople(store).person("acme", "u1", SessionPaging(3)))
    assert [session.name for session in person.sessions] == ["run-59", "run-58", "run-57"]
    assert store.reads < 20


@pytest.mark.parametrize("limit", [1, 3])
def test_pages_list_the_same_sessions_as_the_whole_overview(limit, monkeypatch):
    monkeypatch.setattr(people, "_PAGE_ROWS", 2)
    pipeline = Pipeline(4)
    visible, hidden = pipeline.say(create_space()), pipeline.say(create_space())
    for number in range(3):
        pipeline.say(add_event(f"run-{number}", user="ann"))
        for _ in range(3):
            pipeline.say(create_session(hidden, participants=["ann"]))
        foreign = pipeline.say(create_session(visible, participants=["bob"]))
        pipeline.say(append_events(visible, foreign, event(kind="system", by="ann")))
    pipeline.say(delete_space(hidden))
    pipeline.project()
    views = StorePeople(pipeline.store, 4)

    paged, before = [], None
    while page := asyncio.run(views.person("acme", "ann", SessionPaging(limit, before))).sessions:
        paged += page
        before = PageEnd(page[-1].created, page[-1].id)
    assert [session.own for session in paged] == [False, True] * 3
    assert paged[::-1] == asyncio.run(views.person("acme", "ann")).sessions


def test_the_overview_has_a_cursor_only_with_a_limit(call):
    for name in "abc":
        call("events.add", user="ann", session=name, type="tick")

    def list_names(**paging):
        person = call("people.get", user="ann", **paging)
        return [session["name"] for session in person["sessions"]], person.get("next", "absent")

    assert list_names() == (["a", "b", "c"], "absent")
    names, cursor = list_names(limit=2)
    assert names == ["c", "b"]
    assert list_names(limit=2, after=cursor) == (["a"], "absent")
    with pytest.raises(ServiceError, match="limit"):
        list_names(after=cursor)


def test_other_requests_can_run_while_a_plan_searches_events(call, monkeypatch):
    call("events.add_many", user="ann", session="run", events=[{"type": "tick"}] * 20)
    waiting = []

    async def check_event(_search, _versions):
        assert not waiting, "the event loop has not run since the previous event"
        waiting.append(True)
        asyncio.get_running_loop().call_soon(waiting.clear)
        return Finding("text")

    monkeypatch.setattr(EventSearch, "_matches", check_event)
    assert len(call("erasure_plans.preview", user="ann", containing="zebra")["items"]) == 20
