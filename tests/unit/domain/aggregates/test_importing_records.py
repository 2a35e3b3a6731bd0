"""Which memories and messages an import may add or change, and its limits."""

from itertools import count

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.learning import SENTENCE_LIMIT
from mnemolog.domain.aggregates.lineage import LINEAGE_LIMIT
from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryUpdated
from mnemolog.domain.aggregates.message import FACT_LIMIT, MessageWithdrawn
from mnemolog.domain.values.ids import make_id, slot_of
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import DAY, to_text
from tests.support import sample_commands as commands
from tests.support.given import NOON, given
from tests.support.sample_commands import import_records

pytestmark = pytest.mark.unit

SLOT = slot_of("acme", "bot", "ann")
FIRST, SECOND, THIRD, *MORE = (make_id(NOON, SLOT, bytes(32), nth) for nth in range(LINEAGE_LIMIT + 4))
ELSEWHERE = make_id(NOON, SLOT ^ 1, bytes(32), 0)
NEIGHBOUR = next(user for user in map(str, count()) if slot_of("acme", "bot", user) == SLOT)


def step(identifier, change, **fields):
    return {"id": identifier, "fact": {"change": change, **fields}}


def added(identifier, **fields):
    return step(identifier, "added", content="text", **fields)


def said(identifier, group="chat"):
    return step(identifier, "said", group=group, role="USER", content="hello")


def origin(**fields):
    return {"piece": FIRST, "cites": [], "model": "small", "lineage": SECOND} | fields


def learned(identifier, **fields):
    return added(identifier, conversation="chat", learned=origin(**fields))


@pytest.mark.parametrize("fields", [{"key": "diet"}, {"expires": to_text(NOON + DAY)}, {"conversation": None}])
def test_guarantee_10_only_a_memory_that_was_not_learned_may_have_a_key_an_expiry_or_no_conversation(fields):
    fields = {"conversation": "chat"} | fields
    given().when(import_records(added(THIRD, **fields))).then(MemoryAdded)
    with pytest.raises(ValidationError, match="a learned memory has a conversation"):
        import_records(added(THIRD, learned=origin(), **fields))


@pytest.mark.parametrize(
    ("wrong", "reason", "text"),
    [
        (added(ELSEWHERE), Reason.VERSION_MISMATCH, "another slot"),
        (added("not-an-id"), Reason.VERSION_MISMATCH, "another slot"),
        (added(THIRD) | {"sources": [FIRST, SECOND]}, Reason.VERSION_MISMATCH, "source message"),
        (learned(THIRD, piece=ELSEWHERE), Reason.INVALID, "another agent"),
        (learned(THIRD, lineage=ELSEWHERE), Reason.INVALID, "another agent"),
        (learned(THIRD, joins=[FIRST, ELSEWHERE]), Reason.INVALID, "another agent"),
        (step(FIRST, "read", piece=ELSEWHERE), Reason.INVALID, "another agent"),
        (step(FIRST, "read", piece=FIRST, seen_by=[FIRST, ELSEWHERE]), Reason.INVALID, "another agent"),
        (step(FIRST, "read", piece=f"{FIRST}.1 2"), Reason.INVALID, "unedited"),
        (step(SECOND, "read"), Reason.NOT_FOUND, "no message"),
        (step(SECOND, "updated", content="new"), Reason.NOT_FOUND, "memory"),
    ],
)
def test_guarantee_10_one_step_with_a_wrong_reference_rejects_the_whole_import(wrong, reason, text):
    assert not given().when(import_records(said(FIRST), wrong)).refused(reason, text).log


@pytest.mark.parametrize(
    "right",
    [
        added(THIRD) | {"sources": [FIRST]},
        learned(THIRD, piece=f"{FIRST}.2", joins=[FIRST]),
        step(FIRST, "read", unread=True),
        step(FIRST, "read", piece=f"{FIRST}.2", seen_by=[FIRST, f"{FIRST}.2"]),
    ],
)
def test_a_step_may_refer_to_a_message_of_the_same_import(right):
    assert len(given().when(import_records(said(FIRST), right)).facts) == 2


def test_guarantee_7_a_source_message_must_be_in_the_slot_of_its_memory():
    story = given(commands.add_message(agent="other"))
    source = story.facts[0].subject.removeprefix("message/")
    story.when(import_records(added(FIRST) | {"sources": [source]})).refused(Reason.VERSION_MISMATCH, "source message")


def test_guarantee_7_the_id_of_an_erased_conversation_cannot_be_reused():
    story = given(import_records(said(FIRST)), commands.delete_message(FIRST))
    story.when(import_records(said(FIRST))).refused(Reason.VERSION_MISMATCH, "was erased")


def test_a_taken_key_is_accepted_only_if_a_later_step_retires_the_imported_memory():
    story = given(commands.put_memory("diet"))
    steps = [added(FIRST, key="home"), added(SECOND, key="diet")]
    assert story.when(import_records(*steps)).refused(Reason.KEY_TAKEN).result.existing == story.id("memory")
    assert story.when(import_records(*steps, step(SECOND, "retired", why="removed"))).facts


@pytest.mark.parametrize(
    ("first", "change", "payload"),
    [
        (added(FIRST), step(FIRST, "updated", content="new"), MemoryUpdated),
        (said(FIRST), step(FIRST, "withdrawn", undo="undo-1"), MessageWithdrawn),
    ],
    ids=["memory", "message"],
)
def test_an_import_changes_only_the_stored_records_of_its_own_user(first, change, payload):
    story = given(import_records(first))
    story.when(import_records(change, invoker=NEIGHBOUR)).refused(Reason.NOT_FOUND)
    story.when(import_records(change)).then(payload)


def test_guarantee_4_an_import_does_not_overwrite_a_newer_version():
    story = given(import_records(added(FIRST)), commands.update_memory(FIRST, content="newer"))
    change = step(FIRST, "updated", content="imported")
    story.when(import_records(change | {"expected": 1})).refused(Reason.VERSION_MISMATCH)
    story.when(import_records(change | {"expected": 2})).then(MemoryUpdated)


def test_guarantee_1_imported_messages_continue_the_numbers_of_their_conversation():
    story = given(commands.add_messages("one", "two"))
    stored = story.stream("group")
    facts = story.when(import_records(said(FIRST), said(SECOND, "other"), said(THIRD))).facts
    assert [(fact.stream, fact.payload.number) for fact in facts] == [
        (stored, 2),
        (f"acme/group/{SECOND}", 0),
        (stored, 3),
    ]


@pytest.mark.parametrize("stored", [0, 1, 3])
def test_guarantee_7_an_import_gives_a_message_no_more_facts_than_one_command_can_erase(stored):
    steps = [said(FIRST), *[step(FIRST, "read", piece=FIRST)] * FACT_LIMIT]
    story = given(import_records(*steps[:stored])) if stored else given()
    story.when(import_records(*steps[stored:])).refused(Reason.INVALID, "changed too often")
    assert story.when(import_records(*steps[stored:-1])).facts


@pytest.mark.parametrize("shared", ["piece", "lineage", "joins"])
def test_guarantee_7_an_import_keeps_pieces_and_lineages_small_enough_to_erase(shared):
    limit = SENTENCE_LIMIT if shared == "piece" else LINEAGE_LIMIT
    common = {shared: [FIRST] if shared == "joins" else FIRST}
    steps = [learned(one, **{"piece": one, "lineage": one} | common) for one in MORE[: limit + 1]]
    story = given(import_records(*steps[:2]))
    story.when(import_records(*steps[2:])).refused(Reason.INVALID, "too many memories")
    assert story.when(import_records(*steps[2:-1])).facts
