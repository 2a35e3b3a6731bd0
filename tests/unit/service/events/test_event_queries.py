"""Queries across sessions, and the summaries in the list of sessions."""

from functools import partial
from itertools import islice

import pytest

from mnemolog import Memory
from mnemolog.client import Invalid, NotAllowed
from mnemolog.client.requests import make_request
from mnemolog.client.sessions import read_events
from mnemolog.projections import event_search
from mnemolog.service.errors import ServiceError
from mnemolog.service.events import event_pages
from tests.support.files import read_files
from tests.support.system.sequencers import story

pytestmark = pytest.mark.unit


def test_a_cursor_continues_after_its_event_is_erased(memory, user, order):
    events = order.add_many([{"type": user}] * 3)
    first = memory.events(type=user, limit=2)
    order.delete_event(1)

    rest = memory.events(type=user, limit=2, after=first.next)
    assert [*first, *rest] == events
    assert rest.next is None


def test_a_long_scan_returns_an_empty_page_with_a_cursor(memory, user, order, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 2)
    *_, rare = order.add_many({"type": kind} for kind in "aab")
    own = memory.for_user(user)  # A user view always scans the user's index.

    page = own.send(make_request("events.page", read_events, type="b", limit=5))
    assert page == []
    assert own.events(type="b", limit=5, after=page.next) == own.events(type="b", limit=5) == [rare]


def read_pages(memory, **filters):
    """Return the server's pages, including the empty ones that `Memory.events` skips."""
    request = partial(make_request, "events.page", read_events, limit=5, **filters)
    pages = [memory.send(request())]
    while pages[-1].next:
        pages.append(memory.send(request(after=pages[-1].next)))
    return pages


def test_combined_filters_scan_the_most_selective_index(memory, user, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 2)
    common, rare = f"common-{user}", f"rare-{user}"
    memory.session("run", user=common, agent=common).add_many([{"type": common}] * 5)
    for name in ("user", "agent", "type"):
        filters = {"user": common, "agent": common, "type": common, name: rare}
        event = memory.session("run", user=filters["user"], agent=filters["agent"]).add(filters["type"])

        for omitted in {None, "user", "agent", "type"} - {name}:
            assert read_pages(memory, **{key: filters[key] for key in filters if key != omitted}) == [[event]]


def test_the_most_selective_index_depends_on_the_period(memory, user, order, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 2)
    monkeypatch.setattr(event_search, "_PERIOD_PROBES", (2,))
    order.add_many([{"type": "tick"}] * 9)
    first, *_ = memory.session("run", user=f"other-{user}").add_many([{"type": user}] * 5)
    event = order.add(user)

    assert read_pages(memory, user=user, type=user, since=first.updated) == [[event]]


def test_guarantee_8_a_restricted_callers_pages_do_not_depend_on_other_users(memory, user, order, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 2)
    order.add_many([{"type": "tick"}] * 6)

    def list_cursors():
        own = memory.for_user(user)
        return [page.next for filters in ({"type": user}, {"agent": user}) for page in read_pages(own, **filters)]

    cursors = list_cursors()
    assert any(cursors)
    memory.session("run", user=f"other-{user}", agent=user).add_many([{"type": user}] * 3)
    assert list_cursors() == cursors


def test_a_date_covers_its_whole_day(memory, user, order):
    event = order.add("paid")
    assert memory.events(user=user, since=event.updated.date(), until=event.updated.date()) == [event]
    assert memory.events(user=user, since="0001-01-01", until="9999-12-31") == [event]


@pytest.mark.parametrize(
    "arguments",
    [
        {"after": "3"},
        {"since": "Tuesday"},
        {"user": ""},
        {"type": ""},
        {"limit": 0},
        {"since": "2026-02-01", "until": "2026-01-01"},
    ],
)
def test_the_error_names_an_invalid_filter(memory, arguments):
    with pytest.raises(Invalid, match=next(iter(arguments))):
        memory.events(**arguments)


@pytest.mark.parametrize("arguments", [{"last": 1}, {"session_id": "x"}, {"session": "a", "last": 1, "limit": 1}])
def test_a_filter_that_does_not_apply_is_refused(call, arguments):
    with pytest.raises(ServiceError):
        call("events.page", user="ann", **arguments)


def test_guarantee_8_a_user_view_finds_only_that_users_events(memory, user, order):
    own = order.add(user)
    memory.session("order-7", user="other", agent="shop").add(user)

    view = memory.for_user(user)
    assert view.events() == view.events(type=user) == view.events(agent="shop") == [own]
    with pytest.raises(NotAllowed):
        view.events(user="other")


def test_soft_deleted_events_sessions_and_spaces_are_skipped(memory, user, order):
    _, second = order.add_many([{"type": user}] * 2)
    (session,) = memory.sessions(user=user)
    other = memory.session("other", user=user).add(user)

    space = {"user": user, "space_id": session.space}
    with memory.publisher() as publisher:
        publisher.outcome(publisher.delete_event(**space, session_id=session.id, sequence=0))
        assert memory.events(type=user) == [second, other]
        publisher.outcome(publisher.delete_session(**space, session_id=session.id))
        assert memory.events(type=user) == [other]
        publisher.outcome(publisher.delete_space(**space))
        assert memory.events(type=user) == []


def test_a_summary_counts_the_remaining_events(memory, user, order):
    first, last = order.add_many([{"type": "placed", "created": "2020-01-01"}, {"type": "paid"}])
    order.update(1, type="refunded")

    for count, time in ((2, last.created), (1, first.created), (0, None)):
        order.delete_event(count)
        (summary,) = memory.sessions(user=user)
        assert (summary.events, summary.last_event) == (count, time)


def test_a_summary_has_the_metadata_of_its_session(memory, user, order):
    order.add("placed")
    (before,) = memory.sessions(user=user)
    metadata = {"title": "Order 7", "tags": ["refund"]}
    with memory.publisher() as publisher:
        ids = {"space_id": before.space, "session_id": before.id}
        publisher.outcome(publisher.update_session(user=user, **ids, metadata=metadata))

    (after,) = memory.sessions(user=user)
    assert (before.metadata, after.metadata) == ({}, metadata)
    assert len({before, after}) == 2, "summaries must stay hashable"


def test_guarantee_7_no_index_name_keeps_an_erased_user_or_type(tmp_path):
    with Memory(tmp_path, model="hashing") as memory:
        memory.session("visit", user="other").add("public.type")
        visit = memory.session("visit", user="secret.user")
        visit.add_many({"type": kind} for kind in ("public.type", "secret.kept", "secret.replaced"))
        visit.update(2, type="secret.new")
        memory.forget(user="secret.user")

    stored = b"".join(content for _, content in read_files(tmp_path))
    assert stored.count(b'"type"]public.type') > 0
    assert stored.count(b"secret.") == 0


@pytest.mark.parametrize(("misses", "size", "has_cursor"), [(3, 10, False), (1_500, 10, True), (5, 500_000, True)])
@story
async def test_a_full_page_looks_only_a_little_further_for_another_match(misses, size, has_cursor):
    """A cursor to an empty page is better than a long scan."""
    candidates = iter([(0, "match", 10, "event"), *((number, "miss", size, None) for number in range(misses))])

    async def read(count):
        return list(islice(candidates, count)) or None

    found = []
    cursor = await event_pages.visit_matches(event_pages.Search(read, None, dict), found.append, limit=1)
    assert (found, cursor is not None) == (["event"], has_cursor)
