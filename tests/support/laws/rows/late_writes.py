"""Actions whose effects appear days or months later: key reuse, late replies and long chats. See `world.py`."""

from mnemolog import TurnEvent
from mnemolog.domain.aggregates.undo import is_abandonment
from tests.support.laws.oracle import View
from tests.support.laws.story import EVERYTHING, need
from tests.support.neighbours import find_neighbour


def forget_neighbour(story):
    """Publish with an idempotency key as another user in the same slot, then erase that user."""
    neighbour = find_neighbour("local", story.agent, story.user)
    key = f"{story.agent} {story.label}"
    messages = [{"role": "user", "text": "Hello!"}]
    story.publish(TurnEvent(user=neighbour, agent=story.agent, conversation="home", messages=messages), key)
    story.memory.forget(user=neighbour, receipt=True)  # Finish the erasure before the clock advances.
    story.spent_key = key


def begin_history(story):
    name = f"long {story.label}"
    story.history = [{"role": "user", "text": f"Deliver to Storgata {ord(story.label)}41.", "ref": name}]
    story.history_label = story.label
    story.has_history_expired = False
    story.chat(name).sync(story.history, store=True)


def continue_history(story):
    """Sync an answer that quotes the history's first message. It must be kept even if that message has expired."""
    (first,) = need(story.history)
    need(story.has_history_expired or story.is_history_stored())
    thing = story.add_thing(chat=first["ref"])
    turn = [
        {"role": "user", "text": thing.text, "ref": "question"},
        {"role": "assistant", "text": f"{thing.answer} {first['text']}", "ref": "answer"},
    ]
    story.send_twice(lambda: story.chat(thing.chat).sync([first, *turn], store=True))
    story.expect.has(thing.reply, View.MESSAGES)
    story.history = []


def begin_reply(story):
    own_ids = {record["id"] for record in story.export_records()}
    context = story.me.context(story.query, agent=story.agent, **EVERYTHING)
    story.given = need([item for item in context.items if item.id in own_ids])


def publish_reply(story):
    """Publish the pending reply. It must be kept unless one of its sources was erased or undone."""
    need(story.given and "move" not in story.rows.values())  # An import assigns new ids.
    thing = story.add_thing(chat=f"late {story.label}")
    messages = [{"role": "user", "text": thing.text}, {"role": "assistant", "text": thing.answer}]
    story.publish(TurnEvent(**story.name_owner(thing), conversation=thing.chat, messages=messages, given=story.given))

    if story.list_missing_sources() - story.expired_ids:
        story.expect.never(thing.reply, View.MODELS)
    elif undo_id := _find_source_undo(story):
        cause = next((undo.label for undo in story.undos if undo.id == undo_id), story.label)
        story.expect.withheld(thing.reply, View.MODELS, cause)
    else:
        story.expect.has(thing.reply, View.MESSAGES)
    story.given = []


def _find_source_undo(story):
    """Return the undo that has taken back the first of the pending reply's sources, or None. Edits don't count."""
    records = {record["id"]: record for record in story.export_records()}
    undo_ids = (_find_undo(records[item.id], item.version) for item in story.given if item.id in records)
    return next((undo_id for undo_id in undo_ids if undo_id and not is_abandonment(undo_id)), None)


def _find_undo(record, given_version):
    if record.get("withdrawn"):
        return record["undo"]
    undo_id, is_undone = None, False
    for number, change in enumerate(record.get("history", ()), 1):
        if number + change.get("base", 0) <= given_version:
            continue
        if change["change"] == "restored":
            undo_id, is_undone = None if is_undone else undo_id, False
        else:
            undo_id, is_undone = change.get("undo") or undo_id, is_undone or change.get("why") == "undone"
    return undo_id
