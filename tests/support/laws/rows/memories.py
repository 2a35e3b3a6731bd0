"""Actions for learning, and for a user's changes to a memory."""

from contextlib import suppress

from mnemolog.client import NotFound
from tests.support.laws.oracle import View
from tests.support.laws.story import need


def learn(story):
    for chat in dict.fromkeys(thing.chat for thing in story.things if thing.chat):
        with suppress(NotFound):
            story.learn(chat)


def learn_again(story):
    """Learn from the unread messages of a previously learned chat, as the background worker would."""
    need("home" in story.last_learned and story.chat("home").messages())
    need(story.expect.is_learning_due or story.chat("home").estimate_learning().messages)
    story.learn("home")


def pin(story, thing):
    need(thing.role != "retraction")
    story.memory.update(story.need_memory(thing).id, pinned=True)
    story.expect.lift(lambda ban: ban.word == thing.fact and ban.views is View.PINS)
    story.expect.has(thing.fact, View.PINS)


def unpin(story, thing):
    entry = story.need_memory(thing)
    need(entry.pinned)
    story.memory.update(entry.id, pinned=False)
    story.expect.gone(thing.fact, View.PINS)


def tag(story, thing):
    need(not thing.is_shared)
    entry = story.need_memory(thing)
    story.memory.update(entry.id, metadata={**entry.metadata, "tag": str(thing.tag)})
    story.expect.has(thing.tag, View.LIST | View.STORE)
    story.expect.may_change_at([(thing.tag, View.HITS)])


def reword(story, thing):
    need(thing.role != "retraction")
    entry = story.need_memory(thing)
    new = story.add_thing("memory", about=thing, is_shared=thing.is_shared)
    story.memory.update(entry.id, text=entry.text.replace(str(thing.fact), str(new.fact)))

    story.expect.may_change(story.list_related(thing), View.RECALL)
    story.expect.gone(thing.fact, View.CURRENT)
    story.expect.has(new.fact, View.CONTEXT)


def retire(story, thing):
    _remove(story, thing, story.memory.retire, View.RECALL)
    if thing.role == "statement" and story.list_related(thing) == [thing]:
        story.expect.gone(thing.fact, View.CURRENT)


def delete_memory(story, thing):
    _remove(story, thing, story.memory.delete, View.ALL)


def delete_retired_memory(story, thing):
    story.memory.delete(story.need_memory(thing, retired=True).id)
    story.expect.may_change(story.list_related(thing), View.PAST | View.STORE)


def _remove(story, thing, remove, views):
    """Remove an item's memory, but keep the messages that state the same fact."""
    entry = story.need_memory(thing)
    story.send_twice(lambda: remove(entry.id))

    related = story.list_related(thing)
    is_only_copy = thing.role == "memory" and all(other.role != "echo" for other in related)
    story.expect.may_change(related, views)
    story.expect.gone(thing.fact, views if is_only_copy else View.MEMORIES)


def restore(story, thing):
    story.memory.restore(story.need_memory(thing, retired=True).id)

    story.expect.may_change([other for other in story.things if other.topic == thing.topic], View.RECALL)
    story.expect.lift(lambda ban: ban.word == thing.fact and ban.views is not View.PUBLIC)
    if thing.role != "retraction":
        story.expect.has(thing.fact, View.CONTEXT)
