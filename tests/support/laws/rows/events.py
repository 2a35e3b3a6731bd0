"""Actions on session events. Each event has its own session, named after its topic."""

from tests.support.laws.oracle import View
from tests.support.laws.story import need


def update_event(story, thing):
    session, event = _need_event(story, thing)
    body = {**event.body, "tag": str(thing.tag)}
    story.send_twice(lambda: session.update(event.sequence, body=body, expected=event.updated))
    story.expect.has(thing.tag, View.EVENTS | View.STORE)


def withdraw_event(story, thing):
    _, event = _need_event(story, thing)
    plan = story.memory.undo(writer=event.writer, user=story.user, since=event.stored, until=event.stored)
    need([change.action for change in plan.changes] == ["withdraw"])  # An import can store several items at once.
    _withdraw(story, thing, plan)


def withdraw_by_condition(story, thing):
    """Undo by type and condition, without a writer, although the user has other events in that period."""
    _, event = _need_event(story, thing)
    where = {"session": event.session, "sequence": event.sequence}
    plan = story.memory.undo(type="noted", where=where, user=story.user, since="2020-01-01")
    assert [item.id for item in (*plan.changes, *plan.conflicts)] == [f"{event.session_id}/{event.sequence}"]
    need(plan.changes)
    _withdraw(story, thing, plan)


def reinstate_event(story, thing):
    events = [event for session in story.me.export()["sessions"] for event in session["events"]]
    event = need([event for event in events if event.get("withdrawn") and str(thing.fact) in str(event["body"])])[0]
    story.send_twice(story.memory.undo(of=event["undo"], user=story.user).apply)
    story.expect.lift(lambda ban: ban.word in thing.words and story.rows.get(ban.cause, "").startswith("withdraw "))
    story.expect.may_change([thing], View.EVENTS)
    story.expect.has(thing.fact, View.EVENTS)


def delete_event(story, thing):
    session, event = _need_event(story, thing)
    story.send_twice(lambda: session.delete_event(event.sequence, expected=event.updated))
    _expect_erased(story, thing)


def delete_session(story, thing):
    session, _ = _need_event(story, thing)
    story.send_twice(lambda: session.delete(idempotency_key=story.label))
    _expect_erased(story, thing)


def reuse_session_name(story, thing):
    """Delete a session and add to its name again. The numbers continue, so a reader misses no event."""
    session, _ = _need_event(story, thing)
    (last,) = session.events(last=1)
    session.delete()
    _expect_erased(story, thing)
    assert session.add("reopened", expected=0).sequence > last.sequence


def _need_event(story, thing):
    need(thing.role == "event")
    session = story.me.session(thing.topic)
    return session, need(session.events(type="noted"))[0]


def _withdraw(story, thing, plan):
    story.send_twice(plan.apply)
    for word in thing.words:
        story.expect.gone(word, View.EVENTS)


def _expect_erased(story, thing):
    for word in thing.words:
        story.expect.gone(word, View.ALL)
