"""Actions that declare no expectations, because they must not change anything."""

from tests.support.laws import adapters
from tests.support.laws.oracle import Law, under
from tests.support.laws.story import need


def rename(story):
    need(story.shown["home"])
    story.chat("home").rename("Sundries")


def compact(story):
    """Replace a session's history with a summary that has all of its words, as the Agents SDK does."""
    summary = " ".join(map(str, sorted(need(story.shown["session"]))))
    items = [{"type": "compaction", "id": story.label, "encrypted_content": summary}]
    story.store.wait(adapters.open_session(story)._atomic_replace_items(items))


@under(Law.REPEAT)
def retry(story, thing):
    need(thing.retry)()


@under(Law.REPEAT)
def import_own_export(story):
    story.me.import_person(story.me.export())


@under(Law.REVERSE)
def undo_and_reverse(story, thing):
    owner = story.name_owner(thing)
    selection = {"conversation": thing.chat} if thing.chat else {"memory": story.need_memory(thing).id}
    plan = story.memory.undo(**owner, **selection)
    need(plan.changes)
    story.memory.undo(user=owner["user"], of=plan.apply().id).apply()


@under(Law.REVERSE)
def retire_and_restore(story, thing):
    entry = story.need_memory(thing)
    story.memory.retire(entry.id)
    story.memory.restore(entry.id)


@under(Law.REVERSE)
def edit_and_take_back(story, thing):
    question = story.need_question(thing)
    need(thing.chat != "thread" and not question.withdrawn)
    turn = story.chat(thing.chat).begin_turn("Never mind.", edits=question.id)
    turn.finish("Very well.")
    story.me.undo(agent=story.agent, conversation=thing.chat, since=turn.question.created).apply()
