"""Actions on session events. Each event has its own session, named after its topic."""

from tests.support.laws.oracle import View
from tests.support.laws.story import need


def update_event(story, thing):
    session, event = _need_event(story, thing)
    body = {**event.body, "tag": str(thing.tag)}
    story.send_twice(lambda: session.update(event.sequence, body=body, expected=event.updated))
    story.expect.has(thing.tag, View.EVENTS | View.STORE)


def delete_event(story, thing):
    session, event = _need_event(story, thing)
    story.send_twice(lambda: session.delete_event(event.sequence, expected=event.updated))
    _expect_erased(story, thing)


def delete_session(story, thing):
    session, _ = _need_event(story, thing)
    story.send_twice(lambda: session.delete(idempotency_key=story.label))
    _expect_erased(story, thing)


def _need_event(story, thing):
    need(thing.role == "event")
    session = story.me.session(thing.topic)
    return session, need(session.events(type="noted"))[0]


def _expect_erased(story, thing):
    for word in thing.words:
        story.expect.gone(word, View.ALL)
