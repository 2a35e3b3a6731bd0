"""A window on a session: the range that the views choose, and the changes that the feed has for that range."""

import asyncio
from types import SimpleNamespace

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.session_commands import NamedEventChange
from mnemolog.domain.ports.changes import ChangeFilter
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.times import from_text, to_text
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.audit.models import ChangesQuery
from mnemolog.service.audit.session_window import WindowQuery, find_window
from tests.support import sample_commands as commands
from tests.support.audit.feeds import open_feed, read_backwards
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


@pytest.fixture
def run():
    """Return a session with the events 0 to 19, of which 8 to 11 are withdrawn and 12 is soft-deleted."""
    pipeline = Pipeline(2)
    for _ in range(20):
        pipeline.say(commands.add_event())
    space, session, *_ = (own_id(record.headers["stream"]) for record in [*pipeline.facts(0), *pipeline.facts(1)])
    for sequence in range(8, 12):
        pipeline.say(commands.update_events(space, session, commands.withdraw_event(sequence)))
    pipeline.say(commands.delete_event(space, session, 12))

    def find(tenant="acme", **query):
        pipeline.project()
        return asyncio.run(find_window(StoreQueries(pipeline.store, 2), tenant, WindowQuery(id=session, **query)))

    def read(sequences):
        return read_backwards(open_feed(pipeline), ChangeFilter("acme", stream=session, sequences=sequences), limit=3)

    return SimpleNamespace(pipeline=pipeline, space=space, session=session, find=find, read=read)


@pytest.mark.parametrize(
    ("event", "ends"),
    [(None, (17, None)), (0, (None, 3)), (2, (None, 5)), (3, (1, 6)), (10, (8, 13)), (15, (13, 18)), (16, (14, None))],
)
def test_a_window_counts_withdrawn_and_deleted_events(run, event, ends):
    window = run.find(event=event, limit=3)
    assert (window.first, window.last) == ends
    assert (window.events, window.withdrawn) == (15, 4)


def test_a_window_opens_at_the_last_event_that_was_stored_by_a_time(run):
    appends = [entry for entry in run.read(range(1, 18)) if entry["what"] == "event-appended"]
    assert len(appends) == 16
    for entry in appends:
        sequence = int(entry["subject"].removeprefix("event/"))
        assert run.find(until=entry["time"], limit=1).last == sequence + 1
        assert run.find(until=to_text(from_text(entry["time"]) - 1), limit=1).last == sequence


def test_a_session_is_not_found_in_another_tenant_or_after_its_deletion(run):
    assert run.find("other") is None
    run.pipeline.say(commands.delete_session(run.space, run.session))
    assert run.find() is None


def test_the_feed_has_every_change_to_a_range_of_events(run):
    run.pipeline.say(
        commands.update_events(run.space, run.session, NamedEventChange(named=True, sequence_id=7, type="a"))
    )
    changes = [(entry["what"].removeprefix("event-"), entry["subject"]) for entry in run.read(range(7, 9))]
    assert changes == [("updated", "event/7"), ("updated", "event/8"), ("appended", "event/8"), ("appended", "event/7")]


def test_a_page_ends_at_the_first_event_of_its_range(run):
    change_filter = ChangeFilter("acme", stream=run.session, sequences=range(18, 20))
    page = asyncio.run(open_feed(run.pipeline).page(change_filter, None, 2))
    assert (len(page.entries), page.before) == (2, None)


def test_a_range_of_events_needs_a_session():
    assert ChangesQuery(stream="s", last=0).sequences == range(1)
    with pytest.raises(ValidationError, match="require `stream`"):
        ChangesQuery(first=0)
