"""Operator actions that affect all of a user's data."""

from mnemolog.domain.chat.refs import list_marked_messages
from tests.support.laws.oracle import Law, View, under
from tests.support.laws.story import need


def hold(story):
    need(not story.expect.is_held and story.export_records())
    story.store.operate("people", "hold", story.user, "--tenant", "local", "--reason", "a case")
    story.expect.is_held = True


def hold_again(story):
    """Place a second hold, which must be recorded with its own reason. One release ends both."""
    need(story.expect.is_held)
    reason = f"case {story.label}"
    story.store.operate("people", "hold", story.user, "--tenant", "local", "--reason", reason)
    assert reason in story.store.operate("people", "show", story.user, "--tenant", "local")


def release(story):
    need(story.expect.is_held)
    story.store.operate("people", "release", story.user, "--tenant", "local")
    story.expect.is_held = False


def rehearse_move(story):
    """Import the user under a new name, but continue with the old one."""
    story.memory.import_person(story.memory.export(user=story.user), user=f"{story.user} moved")


@under(Law.COPY)
def move(story):
    """Import the user under a new name, and continue with it."""
    need(story.export_records())
    export = _disguise_missing_messages(story.memory.export(user=story.user))
    story.user += " moved"
    story.send_twice(lambda: story.memory.import_person(export, user=story.user))

    if "rehearse move" in story.rows.values():  # An import only withdraws a replaced answer, never erases it.
        for ban in story.expect.lift(lambda ban: ban.views is View.STORE):
            story.expect.may_change_at([(ban.word, View.STORE)])
    story.end_retries()
    story.undos.clear()  # An import assigns new ids.


def _disguise_missing_messages(export):
    """Change the ids of expired and erased messages, because another deployment's sequencer would not know them."""
    stored_ids = {row["id"] for row in export["messages"]}
    for row in export["messages"]:
        for entry in list_marked_messages(row.get("metadata") or {}):
            if entry.get("id") and entry["id"] not in stored_ids:
                entry["id"] = f"00{entry['id'][2:]}"
    return export
