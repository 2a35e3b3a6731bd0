"""What only the decisions show of learning and retirement: refusals, repeats, and bounded work."""

import pytest

from mnemolog.domain.aggregates import lineage, memory
from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryErased, MemoryRetired
from mnemolog.domain.aggregates.message import MessageErased, MessageRead, message_of
from mnemolog.domain.erasure.ranges import Erase, EraseRange
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.rules import WORK_LIMIT, Rules
from mnemolog.domain.values.times import DAY, to_text
from tests.support import wishes
from tests.support.given import NOON, given

pytestmark = pytest.mark.unit


def say(story, count=1, **talk):
    return [message_of(fact.subject) for fact in story.when(wishes.add_messages(*["hi"] * count, **talk)).facts]


def learn(story, replaces=None, **talk):
    return story.when(wishes.learn(say(story, **talk), "text", replaces=replaces and (replaces, 1), **talk)).facts[0]


def erase_retired(fact, cutoff):
    return EraseRange(target={"kind": "memory", "id": fact.subject, "cutoff": cutoff})


@pytest.mark.parametrize(
    "meanwhile",
    [
        lambda message, _: wishes.learn([message]),
        lambda message, _: wishes.delete_message(message),
        lambda message, _: wishes.undo({"message": message, "withdrawn": True}),
        lambda *_: wishes.erase_owner(),
        lambda _, old: wishes.update_memory(old, content="corrected"),
        lambda _, old: wishes.retire_memory(old),
    ],
)
def test_learning_is_refused_if_what_the_model_saw_has_changed(meanwhile):
    story = given()
    old, messages = learn(story).subject, say(story, 2)
    assert story.when(meanwhile(messages[1], old)).facts
    story.when(wishes.learn(messages, "text", replaces=(old, 1))).refused(Reason.VERSION_MISMATCH)


def test_learning_replaces_only_learned_memories_and_reads_only_its_conversation():
    story = given(wishes.add_memory())
    story.when(wishes.learn(say(story), "text", replaces=(story.id("memory"), 1))).refused(Reason.VERSION_MISMATCH)
    story.when(wishes.learn(say(story, group="other"), "text")).refused(Reason.VERSION_MISMATCH)


def test_each_command_can_be_repeated_and_its_key_serves_no_other():
    story = given()
    old, messages = learn(story).subject, say(story, group="other")
    commands = [
        wishes.learn(messages, "one", "two", replaces=(old, 1), group="other"),
        wishes.undo({"message": messages[0], "withdrawn": True}),
        wishes.erase("message", messages[0]),
        wishes.retire_memory(old),
        wishes.restore_memory(old),
        wishes.delete_conversation(),
    ]
    for number, command in enumerate(commands):
        first = story.when(command, key=f"K{number}").facts
        story.when(command, key=f"K{number}").repeated(first)
        for other in [*commands[number + 1 :], wishes.delete_memory(old)]:
            if (number, other) != (2, commands[-1]):  # an ended conversation has no name to compare
                story.when(other, key=f"K{number}").refused(Reason.KEY_REUSED)


def test_retention_and_a_list_of_erasures_leave_what_was_learned_until_the_conversation_is_deleted():
    story = given()
    first, second = say(story, 2)
    story.when(wishes.learn([first, second], "text")).then(MemoryAdded, MessageRead, MessageRead)
    story.when(wishes.expire("message", first, story.now)).then(MessageErased)
    story.when(Erase(target={"kind": "message", "id": second, "alone": True})).then(MessageErased)
    assert story.only(MessageErased).ended
    story.when(wishes.delete_conversation()).then(MemoryErased)
    story.when(wishes.delete_conversation()).refused(Reason.NOT_FOUND)


def list_unread(story):
    return [message_of(fact.subject) for fact in story.facts if getattr(fact.payload, "unread", False)]


@pytest.mark.parametrize(
    "take_back",
    [
        wishes.delete_message,
        lambda message: wishes.erase("message", message),
        lambda message: wishes.undo({"message": message, "withdrawn": True}),
    ],
)
def test_the_other_messages_of_a_piece_become_unread_when_its_memories_go(take_back):
    story = given()
    first, second, third, fourth = say(story, 4)
    story.when(wishes.learn([first, second], "one"))
    story.when(wishes.learn([third, fourth], "two", context=[second]))
    taken = story.when(take_back(second), key="K").facts
    assert list_unread(story) == [first, third, fourth]
    story.when(take_back(second), key="K").repeated(taken)
    assert story.when(wishes.learn([first, third, fourth], "three")).facts[0].payload.learned.piece != first
    story.when(wishes.learn([first], "four")).refused(Reason.VERSION_MISMATCH)


def test_a_message_takes_the_memories_of_every_piece_that_has_seen_it():
    story = given()
    first, second, third = say(story, 3)
    learned = [story.when(wishes.learn([first], "one", partly=True)).facts[0]]
    learned.append(story.when(wishes.learn([second], "two", context=[first])).facts[0])
    learned.append(story.when(wishes.learn([first], "three")).facts[0])
    story.when(wishes.learn([third], "four", context=[second]))
    erased = [fact for fact in story.when(wishes.delete_message(first)).facts if isinstance(fact.payload, MemoryErased)]
    assert [fact.subject for fact in erased] == [fact.subject for fact in learned]


@pytest.mark.parametrize("remove", [wishes.delete_memory, wishes.retire_memory])
def test_a_memory_that_its_person_has_removed_makes_nothing_unread(remove):
    story = given()
    messages = say(story, 2)
    story.when(remove(story.when(wishes.learn(messages, "text")).facts[0].subject))
    assert story.when(wishes.delete_message(messages[1])).facts
    story.when(wishes.learn(messages[:1], "text")).refused(Reason.VERSION_MISMATCH)


def test_older_rules_make_nothing_unread():
    story = given(rules=Rules(relearning=False))
    messages = say(story, 2)
    story.when(wishes.learn(messages, "text"))
    story.when(wishes.delete_message(messages[1])).then(MessageErased, MemoryErased)


def test_the_tokens_of_a_day_add_up():
    story = given(wishes.spend_tokens(5))
    assert story.when(wishes.spend_tokens(7)).facts[0].payload.total == 12
    assert story.when(wishes.spend_tokens(7), at=NOON + DAY).facts[0].payload.total == 7


def test_a_long_conversation_is_erased_in_bounded_steps():
    story = given()
    for _ in range(12):
        story.when(wishes.learn(say(story, 50), *["text"] * 20))
    written, erased = len(story.log), 0
    while isinstance(story.when(wishes.delete_conversation()).result, list):
        took = sum(len(fact.payload.took) for fact in story.facts)
        assert len(story.facts) + took <= WORK_LIMIT
        erased += took
    assert erased == written


def test_a_full_lineage_ends_and_a_new_one_begins(monkeypatch):
    monkeypatch.setattr(lineage, "LINEAGE_LIMIT", 2)
    story = given()
    second = learn(story, learn(story).subject)
    third = learn(story, second.subject)
    assert story.facts[1].payload == MemoryRetired(why="removed", by=third.subject)
    story.when(erase_retired(second, story.now), at=NOON + 31 * DAY).then(MemoryErased, MemoryErased)
    assert memory.current(story.state, third.stream, story.now)


def test_a_retired_memory_is_erased_after_the_grace_unless_replaced_or_held():
    story = given()
    old = learn(story)
    new = learn(story, old.subject)
    story.when(erase_retired(new, story.now)).refused(Reason.NOT_HIDDEN)
    story.when(wishes.hold_person("ann", new.slot, agents=["bot"]))
    story.when(wishes.retire_memory(new.subject)).then(MemoryRetired)
    story.when(erase_retired(new, story.now)).refused(Reason.HELD)
    story.when(wishes.close_person(story.id("person")))
    story.when(erase_retired(new, story.now)).refused(Reason.NOT_DUE)
    story.when(erase_retired(old, story.now), at=NOON + 31 * DAY).refused(Reason.NOT_HIDDEN)
    story.when(erase_retired(new, story.now)).then(MemoryErased, MemoryErased)


def test_an_expired_memory_counts_as_retired_before_the_worker_comes():
    story = given(wishes.put_memory("away", expires=to_text(NOON + DAY)))
    old = story.id("memory")
    story.when(wishes.retire_expired(old, NOON + 2 * DAY)).refused(Reason.NOT_DUE)
    story.when(wishes.update_memory(old, content="x"), at=NOON + DAY).refused(Reason.NOT_FOUND)
    story.when(wishes.put_memory("away", expected=0)).then(MemoryAdded)
    story.when(wishes.retire_expired(old, story.now)).then(MemoryRetired(why="expired"))
    story.when(wishes.restore_memory(old)).refused(Reason.KEY_TAKEN)
