"""Events that affect a whole store. Each runs once, when all stories on that store have reached it."""

from functools import partial

from mnemolog import TurnEvent
from mnemolog.domain.values.outcomes import Reason, Rejected
from tests.support.laws.oracle import Law, View, under

_WRITES = {"edit", "correct", "end wish", "reword", "unpin"}
"""Actions that remove data through an ordinary write, which the erasure list does not record."""


def reuse_key_after_days(story):
    """Advance the clock by days, then publish with the erased neighbour's key, if any.

    Both happen in one step, because the readers would otherwise keep the slot active.
    """
    yield partial(story.store.pass_days, 3)
    story.end_retries()
    if not story.spent_key:
        return

    thing = story.add_thing(chat=f"new {story.label}")
    event = TurnEvent(
        **story.name_owner(thing), conversation=thing.chat, messages=[{"role": "user", "text": thing.text}]
    )
    if isinstance(result := story.publish(event, story.spent_key), Rejected):  # Follow its advice.
        assert result.reason is Reason.KEY_REUSED
        story.publish(event)
    story.expect.has(thing.fact, View.MESSAGES | View.STORE)


def month_passes(story):
    yield story.store.pass_month
    story.expect.may_change([thing for thing in story.things if thing.fact not in story.shown["list"]], View.STORE)
    story.end_retries()


def messages_expire(story):
    yield from _expire_messages(story, days=0)


def month_passes_with_policy(story):
    yield from month_passes(story)
    yield from _expire_messages(story, days=30)


def all_but_one_type_expires(story):
    """Expire the messages and all other events, while a rule keeps the events that contain the story's words."""
    yield from _sweep(story, message_days=0, event_days={"noted": 2555})
    _expect_expired(story, [thing for thing in story.things if thing.role != "event"])


def one_type_expires(story):
    yield from _sweep(story, event_days={"noted": 0})
    _expect_expired(story, [thing for thing in story.things if thing.role == "event"])


def _expire_messages(story, days):
    yield from _sweep(story, message_days=days)
    _expect_expired(story, story.things)


def _expect_expired(story, things):
    if story.expect.is_held:
        return

    story.expect.may_change(things, ~View.MEMORIES)
    story.expect.may_hide_tools(things)
    for thing in things:
        story.expect.gone(thing.fact if thing.role == "event" else thing.reply, View.ALL)


def memories_expire(story):
    yield from _sweep(story, memory_days=0)
    expired = [thing for thing in story.things if thing.is_shared or not story.expect.is_held]
    story.expect.may_change(expired, View.RECALL | View.STORE)
    for thing in expired:
        # Shared memories do not appear in any user's list, and a hold may keep them from expiring.
        is_free_rule = thing.is_shared and not story.expect.is_held
        if thing.fact in story.shown["small talk" if is_free_rule else "list"]:
            story.expect.gone(thing.fact, View.MEMORIES)


def _sweep(story, **policy):
    # A message that expires after it was undone counts as erased (ADR 0075).
    erased_ids = story.list_missing_sources() | story.list_undone_sources()
    had_history = story.is_history_stored()
    yield partial(story.store.sweep, **policy)
    story.bystanders.may_change()
    story.has_history_expired |= had_history and not story.is_history_stored()
    story.expired_ids |= story.list_missing_sources() - erased_ids


@under(Law.COPY)
def rebuild(story):
    yield story.store.rebuild


def back_up(story):
    yield story.store.back_up
    story.backup = story.label, story.user


@under(Law.COPY)
def restore_backup(story):
    """Restore the backup, losing later writes.

    Anything erased, undone, retired or forgotten since then stays removed.
    """
    yield story.store.restore
    story.given = []  # The pending reply's sources may have been lost.
    if story.backup is None:  # The store has only just made a backup, so nothing is lost.
        return

    story.bystanders.may_change()
    label, user = story.backup
    if user != story.user or story.history_label > label:  # The backup lacks the synced history.
        story.history = []
    if user != story.user:  # The import and all later changes to the copy are lost too.
        story.user = user
        story.expect.lift(lambda ban: ban.cause > label)

    story.expect.may_change_at(story.expect.list_changes_after(label))
    story.expect.lift(lambda ban: ban.cause > label and story.rows[ban.cause] in _WRITES)
    story.expect.may_hide_tools(thing for thing in story.things if thing.label > label)
    story.end_retries()
