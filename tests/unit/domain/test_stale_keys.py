"""After a day, a quiet slot treats a repeated write as a retry if it is still stored, and otherwise rejects its key."""

import pytest

from mnemolog.domain.aggregates.message import message_of
from mnemolog.domain.aggregates.named_session import AddEvent
from mnemolog.domain.erasure.owner import Bound, EraseOwner
from mnemolog.domain.values.ids import command_id
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import DAY
from tests.support import sample_commands as commands
from tests.support.given import given
from tests.support.neighbours import find_neighbour

pytestmark = pytest.mark.unit


def on_memory(make, **fields):
    return lambda story: make(story.id("memory"), **fields)


def on_space(make, **fields):
    return lambda story: make(story.id("space"), **fields)


def on_session(make, *arguments, **fields):
    return lambda story: make(story.id("space"), story.id("session"), *arguments, **fields)


def delete_last_message(story):
    return commands.delete_message(message_of(story.facts[-1].subject))


ADD, PUT = commands.add_memory(), commands.put_memory(key="duty", content="on call")
PIN, UNPIN = (on_memory(commands.update_memory, pinned=pinned) for pinned in (True, False))
REWORD, RETIRE = on_memory(commands.update_memory, content="likes coffee"), on_memory(commands.retire_memory)
SESSION = commands.create_space(), on_space(commands.create_session)
APPEND = on_session(commands.append_events, commands.event())
DESCRIBE = on_session(commands.update_session, description="old")
EDIT = on_session(commands.update_events, commands.change(0, "edited"))
ERASE_OLDEST = EraseOwner(target=commands.erase_owner().target, parts=(Bound(below=1),))

# In each scenario, the second-to-last command is retried.
GONE = {
    "a deleted memory": (ADD, on_memory(commands.delete_memory)),
    "a reworded memory": (ADD, REWORD),
    "a retired memory": (ADD, RETIRE),
    "a memory that is being erased": (ADD, commands.erase_owner()),
    "an overwritten key": (PUT, commands.put_memory(key="duty", content="off duty")),
    "an overwritten update": (ADD, REWORD, on_memory(commands.update_memory, content="likes water")),
    "a pin": (ADD, PIN, UNPIN),
    "an unpinning": (ADD, UNPIN, PIN),
    "a pinned memory": (commands.add_memory(pinned=True), UNPIN),
    "a restoration": (ADD, RETIRE, on_memory(commands.restore_memory), RETIRE),
    "a deleted message": (commands.add_message(), delete_last_message),
    "one message of two": (commands.add_messages("one", "two"), delete_last_message),
    "a message that is being erased": (commands.add_message(), commands.erase_owner()),
    "a policy": (commands.set_retention(message_days=1), commands.set_retention(message_days=2)),
    "a deleted space": (commands.create_space(), on_space(commands.delete_space)),
    "a deleted session": (*SESSION, on_session(commands.delete_session)),
    "a session's description": (*SESSION, DESCRIBE, on_session(commands.update_session, description="new")),
    "a deleted event": (*SESSION, APPEND, on_session(commands.delete_event, 0)),
    "an edited event": (*SESSION, APPEND, EDIT),
    "an event in a deleted space": (*SESSION, APPEND, on_space(commands.delete_space)),
    "an agent's first event": (commands.add_event(), on_session(commands.delete_event, 0)),
    "an agent's later event": (commands.add_event(), commands.add_event(), on_session(commands.delete_session)),
}
STANDING = {
    "an agent's first event": (commands.add_event(), commands.add_event()),
    "an agent's later event": (commands.add_event(), commands.add_event(), on_session(commands.delete_event, 0)),
    "a memory": (ADD, PIN),
    "a key": (PUT, PIN),
    "an update": (ADD, REWORD, PIN),
    "messages": (commands.add_messages("one", "two"), commands.add_message()),
    "a deletion": (commands.add_message(), commands.delete_conversation(), commands.add_message()),
    "an owner's erasure": (ADD, commands.erase_owner(), ADD),
    "the erasure of an owner's oldest data": (ADD, ERASE_OLDEST, ADD),
    "a policy": (commands.set_retention(message_days=1), ADD),
    "a session": (*SESSION, DESCRIBE),
    "a session's description": (*SESSION, DESCRIBE, APPEND),
    "an event": (*SESSION, APPEND, APPEND),
    "an event's edit": (*SESSION, APPEND, EDIT, APPEND),
}


def retry_after_a_day(*steps):
    """Retry a command just before and just after a day has passed. Return the scenario and the original facts."""
    *earlier, retried, later = steps
    story = given(*earlier)
    first = story.when(retried, key="k").facts
    if isinstance(retried, AddEvent):  # The outcome omits the session's creation facts.
        first = first[-1:]
    assert story.when(later).facts

    story.when(retried, key="k", at=first[-1].time + DAY - 1).repeated(first)
    return story.when(retried, key="k", at=first[-1].time + DAY), first


@pytest.mark.parametrize("name", GONE)
def test_guarantee_3_an_old_key_is_rejected_if_its_write_is_no_longer_stored(name):
    story, _ = retry_after_a_day(*GONE[name])
    story.refused(Reason.KEY_REUSED, "with a new key")


@pytest.mark.parametrize("name", STANDING)
def test_guarantee_3_repeating_a_write_that_is_still_stored_counts_as_a_retry(name):
    story, first = retry_after_a_day(*STANDING[name])
    story.repeated(first)


def test_guarantee_3_a_later_write_in_the_slot_frees_old_keys():
    story = given().when(ADD, key="k")
    story.when(commands.add_memory(invoker=find_neighbour("acme", "bot")), at=story.now + DAY)
    assert story.when(ADD, key="k").facts


@pytest.mark.parametrize("field", ["question", "reply_to"])
def test_resending_an_erased_reply_counts_as_a_retry_only_for_its_own_question(field):
    story = given()

    def ask(key):
        (fact,) = story.when(commands.add_message(), identifier=command_id("acme", "client/sb", key)).facts
        name = key if field == "reply_to" else message_of(fact.subject)
        return commands.add_message(role="ASSISTANT", **{field: name})

    reply = ask("first")
    first = story.when(reply, key="a").facts
    story.when(delete_last_message)
    other_reply = ask("second")

    story.when(reply, key="a", at=story.now + 9 * DAY).repeated(first)
    story.when(other_reply, key="a").refused(Reason.KEY_REUSED)
