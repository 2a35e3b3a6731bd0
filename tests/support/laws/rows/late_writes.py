"""Writes that come days or months after what they rest on: a key that is used again, and a reply that has waited."""

from mnemolog import TurnEvent
from mnemolog.domain.values.outcomes import Reason, Rejected
from tests.support.laws.oracle import View
from tests.support.laws.story import EVERYTHING, need
from tests.support.neighbours import find_neighbour


def forget_neighbour(story):
    """Let another user of the same slot publish under a key, and be forgotten."""
    neighbour = find_neighbour("local", story.agent, story.user)
    key = f"{story.agent} {story.label}"
    messages = [{"role": "user", "text": "Hello!"}]
    _publish(story, TurnEvent(user=neighbour, agent=story.agent, conversation="home", messages=messages), key)
    story.memory.forget(user=neighbour)
    story.spent_keys[key] = story.store.days_ahead


def reuse_key(story):
    """Publish under a key of days ago. A rejection is no loss, since its advice can be followed."""
    key = need([key for key, day in story.spent_keys.items() if day < story.store.days_ahead])[0]
    thing = story.add_thing(chat=f"new {story.label}")
    messages = [{"role": "user", "text": thing.text}]
    event = TurnEvent(**story.name_owner(thing), conversation=thing.chat, messages=messages)

    if isinstance(result := _publish(story, event, key), Rejected):
        assert result.reason is Reason.KEY_REUSED
        _publish(story, event)
    del story.spent_keys[key]
    story.expect.has(thing.fact, View.MESSAGES | View.STORE)


def begin_reply(story):
    own_ids = {record["id"] for record in story.export_records()}
    context = story.me.context(story.query, agent=story.agent, **EVERYTHING)
    story.given = need([item for item in context.items if item.id in own_ids])


def publish_reply(story):
    """Publish the reply that was begun. It stands, unless somebody has erased one of its sources."""
    need(story.given and "move" not in story.rows.values())  # A copy has ids of its own.
    thing = story.add_thing(chat=f"late {story.label}")
    messages = [{"role": "user", "text": thing.text}, {"role": "assistant", "text": thing.answer}]
    _publish(story, TurnEvent(**story.name_owner(thing), conversation=thing.chat, messages=messages, given=story.given))

    if story.list_missing_sources() - story.expired_ids:
        story.expect.never(thing.reply, View.MODELS)
    else:
        story.expect.has(thing.reply, View.MESSAGES)
    story.given = []


def _publish(story, event, key=""):
    with story.memory.publisher() as publisher:
        return publisher.outcome(publisher.publish(event, key=key)).result
