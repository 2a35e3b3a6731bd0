"""Events in the change feed: full values, filters and expiry, from any cursor."""

from functools import partial
from types import SimpleNamespace

import pytest

from mnemolog.domain.aggregates.session_commands import NamedEventChange
from mnemolog.domain.ports.changes import ChangeFilter
from mnemolog.domain.references import NO_PARTICIPANT
from mnemolog.domain.values.streams import own_id
from tests.support.audit.feeds import open_feed, read_backwards, read_forwards
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_event, create_session, create_space, delete_event, expire, update_events

pytestmark = pytest.mark.unit
select = partial(ChangeFilter, "acme")


@pytest.fixture
def order():
    """Return a session with twelve events of the type `order.shipped`."""
    pipeline = Pipeline(2)
    pipeline.say(*[add_event()] * 12)
    space, session, *_ = (own_id(record.headers["stream"]) for record in [*pipeline.facts(0), *pipeline.facts(1)])

    def update(sequence, **fields):
        pipeline.say(update_events(space, session, NamedEventChange(named=True, sequence_id=sequence, **fields)))

    return SimpleNamespace(pipeline=pipeline, space=space, session=session, update=update)


def follow(order, change_filter):
    """Return the feed's subjects and fields, and check that resuming from any cursor gives the same remainder."""
    feed = open_feed(order.pipeline)

    def read(cursor):
        return [(entry["subject"], entry.get("fields")) for _, entry in read_forwards(feed, cursor, change_filter)]

    entries = read("start")
    for delivered, (cursor, _) in enumerate(read_forwards(feed, "start", change_filter), start=1):
        assert read(cursor) == entries[delivered:], f"after the cursor {cursor}"
    return entries


def test_an_update_entry_includes_the_full_new_body_and_matches_unchanged_text(order):
    bodies = [{"calls": [{"name": "Cancel"}], "token": "sk-1"}, {"calls": [{"name": "Cancel"}], "a.b": {}}]
    for body in bodies:
        order.update(0, body=body)
    assert [fields["body"] for _, fields in follow(order, select(text="cancel"))] == bodies


def test_the_type_filter_uses_the_type_at_the_time_of_each_change(order):
    order.update(0, body={"step": "before"})
    order.update(0, type="refund")
    order.update(0, body={"step": "during"})
    order.update(0, type="void")
    order.update(0, body={"step": "after"})

    change_filter = select(event_types={"refund"})
    refunds = [fields for _, fields in follow(order, change_filter)]
    assert [fields.get("type") or fields["body"] for fields in refunds] == ["refund", {"step": "during"}, "void"]
    assert [entry["fields"] for entry in read_backwards(open_feed(order.pipeline), change_filter, limit=1)] == refunds[
        ::-1
    ]
    assert len(follow(order, select(event_types={"order.shipped"}))) == 12 + 2


def test_the_type_filter_includes_a_soft_deletion(order):
    order.pipeline.say(delete_event(order.space, order.session, 0))
    deletions = partial(select, frozenset({"event-deleted"}))
    assert follow(order, deletions(event_types={"order.shipped"})) == [("event/0", None)]
    assert follow(order, deletions(event_types={"refund"})) == []


def test_a_follower_gets_each_expired_event_once_whatever_its_filter(order):
    for sequences in (range(5), range(5, 12)):
        order.pipeline.say(expire("session", order.session, order.pipeline.now + 1, sequences=list(sequences)))

    nothing = select(text="nothing", writer="nobody", period=range(1), event_types={"none"})
    expected = [*(f"event/{sequence}" for sequence in range(12)), order.session]
    assert [subject for subject, _ in follow(order, nothing)] == expected
    assert read_backwards(open_feed(order.pipeline), select(event_types={"order.shipped"})) == [], (
        "an erased type was matched"
    )

    last, first = read_backwards(open_feed(order.pipeline), select(frozenset({"erased"})))
    assert [*first["expired"], *last["expired"]] == expected


@pytest.mark.parametrize(
    ("actor", "shown"),
    [
        ("anonymous", "local program"),
        ("anonymous/judge.py", "Local program judge"),
        ("token/t-1a2b3c4d5e6f", "unnamed token 1a2b"),
    ],
)
def test_a_writer_is_found_by_the_name_that_the_console_shows(order, actor, shown):
    order.pipeline.actor = actor
    order.pipeline.say(add_event())
    assert [entry["actor"] for entry in read_backwards(open_feed(order.pipeline), select(text=shown))] == [actor]


@pytest.mark.parametrize(("participant", "user"), [("erik", "erik"), (NO_PARTICIPANT, "client/planner")])
def test_an_sdk_session_belongs_to_its_participant_if_it_has_one(participant, user):
    pipeline = Pipeline(1)
    pipeline.say(create_space("client/planner"))
    space = own_id(pipeline.facts(0)[-1].headers["stream"])
    pipeline.say(create_session(space, "client/planner", participants=[participant]))
    assert [entry["invokerID"] for entry in read_backwards(open_feed(pipeline))] == [user, "client/planner"]
