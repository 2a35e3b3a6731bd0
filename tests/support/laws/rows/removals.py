"""Actions that erase, undo or replace messages."""

from tests.support.laws.oracle import View
from tests.support.laws.readers import READERS
from tests.support.laws.story import AppliedUndo, need

# ---- erasing ---------------------------------------------------------------------------------------------------------


def delete_question(story, thing):
    _delete_message(story, thing, story.need_question(thing))
    _expect_taken(story, [thing], View.ALL, with_copies=False)


def delete_answer(story, thing):
    _delete_message(story, thing, story.need_answer(thing))
    story.expect.gone(thing.reply, View.ALL)


def delete_result(story, thing):
    need(thing.tool in story.expect.tools)
    results = [message for message in story.chat(thing.chat).messages() if message.role == "tool"]
    _delete_message(story, thing, need(results)[-1])
    story.expect.may_change(story.list_things(thing.chat), View.PROMPT)


def _delete_message(story, thing, message):
    story.send_twice(lambda: story.chat(thing.chat).delete_message(message.id))
    story.expect.may_unlearn(story.list_things(thing.chat))


def delete_chat(story, thing):
    chat = story.chat(thing.chat)
    need(chat.messages())
    story.send_twice(chat.delete)

    turns = [other for other in story.list_things(thing.chat) if other.role != "memory"]
    story.expect.may_hide_tools(turns)
    _expect_turns_taken(story, turns, View.ALL, with_copies=False)


def erase_word(story, thing):
    _erase(story, thing, containing=str(thing.fact))


def erase_statement(story, thing):
    record = story.need_memory(thing) if thing.role == "memory" else story.need_question(thing)
    _erase(story, thing, about=record.id)


def erase_call(story, thing):
    """Erase a tool call but not its question. The prompt must still show that a tool was run."""
    need(story.expect.tools.get(thing.tool) in {"home", "session"} and not story.need_question(thing).withdrawn)
    story.send_twice(story.me.plan_erasure(containing=str(thing.tool)).apply)

    story.expect.gone(thing.tool, View.ALL)
    story.expect.may_hide_tools([thing])
    story.expect.may_change([thing])
    story.expect.may_unlearn(story.list_things(thing.chat))
    assert "a tool" in str(READERS[thing.chat].read(story))


def _list_current_ids(story, thing):
    return {entry.id for entry in story.memory.list(**story.name_owner(thing))}


def _erase(story, thing, **selection):
    plan = story.memory.plan_erasure(**story.name_owner(thing), **selection)
    need(plan.items)
    current_ids = _list_current_ids(story, thing)
    story.send_twice(plan.apply)
    assert _list_current_ids(story, thing) - current_ids == {memory.id for memory in plan.restored}

    story.expect.may_hide_tools([thing])  # Erasing a question also erases its tool call.
    for related in story.list_related(thing):
        story.expect.may_unlearn(story.list_things(related.chat))
    _expect_taken(story, [thing], View.ALL, with_copies=not thing.is_shared)


def forget_user(story):
    need(story.export_records())
    story.send_twice(lambda: story.memory.forget(user=story.user))
    story.bystanders.may_change(story.user)
    story.expect.may_hide_tools(story.things)
    _expect_turns_taken(story, [thing for thing in story.things if not thing.is_shared], View.ALL, with_copies=True)


# ---- undoing ---------------------------------------------------------------------------------------------------------


def undo_chat(story, thing):
    _undo(story, need(story.list_things(thing.chat)), conversation=thing.chat)


def undo_since(story, thing):
    """Undo the end of the chat "home". This also removes what was learned while reading that part."""
    things = need(story.list_things("home", since=thing.label))
    need(things != story.list_things("home"))
    need("move" not in story.rows.values())  # `since` cannot distinguish between imported writes.
    _undo(story, things, conversation="home", since=story.need_question(thing).created)
    if story.last_learned.get("home", "") >= things[0].label:
        story.expect.may_unlearn(story.list_things("home"))


def undo_memory(story, thing):
    need(thing.role == "memory")
    _undo(story, [thing], memory=story.need_memory(thing).id)


def _undo(story, things, **selection):
    plan = story.memory.undo(**story.name_owner(things[0]), **selection)
    need(plan.changes)  # An empty plan would only repeat an earlier undo, and share its reversal.
    story.send_twice(plan.apply)
    story.undos.append(AppliedUndo(plan.id, story.label, things[0], story.shown["context"]))

    # Undoing an edit restores the abandoned turns. The "edit and take back" action checks that all of them return.
    for thing in things:
        if story.rows[thing.label] == "edit":
            story.expect.may_change_at(story.expect.list_changes(thing.label))

    # Undoing a correction or a forget request makes the original fact recallable again, if its message still exists.
    decisions = {thing.label for thing in things if thing.role != "memory"}
    lifted = story.expect.lift(lambda ban: ban.cause in decisions)
    # A request to forget a correction also covers the fact that it replaced.
    forgotten = {ban.word.label for ban in story.expect.bans if story.rows.get(ban.cause) == "ask to forget"}
    for ban in lifted:
        if ban.word in story.shown["messages"] and View.CONTEXT in ban.views and ban.cause not in forgotten:
            story.expect.has(ban.word, View.CONTEXT)
    _expect_turns_taken(story, things, View.MODELS, with_copies=True)


def reverse_undo(story):
    undo = need(story.undos)[-1]
    taken = {ban.word for ban in story.expect.bans if ban.cause == undo.label}
    need(undo.thing.is_shared or taken & story.shown["export"])  # Reversing a fully erased undo may fail.
    if "month passes with policy" in story.rows.values():  # The words may remain in a memory that the undo skipped.
        need(any(record.get("undo") == undo.id for record in story.export_records()))
    story.undos.pop()
    story.send_twice(story.memory.undo(of=undo.id, user=story.name_owner(undo.thing)["user"]).apply)

    story.expect.lift(lambda ban: ban.cause == undo.label)
    story.expect.may_change_at(story.expect.list_changes(undo.label))
    changed_since = {word for word, _ in story.expect.list_changes_after(undo.label)}
    for word in undo.recalled - changed_since:
        story.expect.has(word, View.CONTEXT)


# ---- replacing -------------------------------------------------------------------------------------------------------


def regenerate(story, thing):
    need(thing.chat != "thread")  # LangChain manages its own history.
    story.chat(thing.chat).regenerate(story.need_answer(thing).id).finish("Very well.")
    story.expect.gone(thing.reply, View.MODELS)
    if not story.expect.is_held:
        story.expect.gone(thing.reply, View.STORE)


def approve(story, thing):
    """Resume a waiting call. Its new answer replaces the interim one."""
    need(story.rows[thing.label] == "waiting" and thing.tool in story.expect.tools)
    need(not story.need_answer(thing).withdrawn and not story.need_question(thing).withdrawn)
    payments = []

    def pay(to, idempotency_key):
        payments.append(to)

    def request():
        turn = story.chat(thing.chat).regenerate(story.need_question(thing).id, idempotency_key=story.label)
        turn.run(lambda _turn: "Very well.", {str(thing.tool): pay})

    story.send_twice(request)
    assert payments == [str(thing.fact)]
    story.expect.gone(thing.reply, View.MODELS)
    if not story.expect.is_held:
        story.expect.gone(thing.reply, View.STORE)


def edit(story, thing):
    """Replace a question, which abandons the rest of its chat. Memories from earlier messages remain."""
    question = story.need_question(thing)
    need(thing.chat != "thread" and not question.withdrawn)
    abandoned = story.list_things(thing.chat, since=thing.label)

    new = story.add_thing(chat=thing.chat)
    story.take_turn(new, new.text, edits=question.id)
    if story.rows[thing.label] == "confided":
        story.expect.never(new.fact, View.PUBLIC)
    _expect_turns_taken(story, abandoned, View.MODELS, with_copies=False)


# ---- what all of these promise ---------------------------------------------------------------------------------------


def _expect_turns_taken(story, things, views, *, with_copies):
    _expect_taken(story, things, views, with_copies=with_copies)
    for thing in things:
        story.expect.gone(thing.reply, views)


def _expect_taken(story, things, views, *, with_copies):
    """Expect these items' facts to be removed. `with_copies` includes copies in echoes and tool call arguments."""
    for thing in things:
        related = story.list_related(thing)
        story.expect.may_change(related, views)

        remaining_roles = {other.role for other in related if other not in things}
        if "repetition" in remaining_roles or ("echo" in remaining_roles and not with_copies):
            continue
        is_in_call = thing.tool in story.expect.tools and not with_copies
        story.expect.gone(thing.fact, View.RECALL if is_in_call else views)

    # Facts that these items replaced may reappear, but erasing a forget request does not reverse it.
    ended = {thing.label for thing in things if thing.role != "retraction" or views is not View.ALL}
    story.expect.lift(lambda ban: ban.cause in ended)
