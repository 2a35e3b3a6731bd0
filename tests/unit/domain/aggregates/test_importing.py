"""An import is checked like any other write, because a file or a publisher can send anything."""

import pytest

from mnemolog.domain.aggregates.memory import MemoryErased
from mnemolog.domain.values.ids import make_id, slot_of
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.rules import Rules
from tests.support import sample_commands
from tests.support.given import NOON, given

pytestmark = pytest.mark.unit

FIRST, SECOND, THIRD = (make_id(NOON, slot_of("acme", "bot", "ann"), bytes(32), nth) for nth in range(3))
NEW_THINGS = {
    "memory": {"change": "added", "content": "imported"},
    "message": {"change": "said", "group": "imported", "role": "USER", "content": "imported"},
}


@pytest.mark.parametrize("kind", NEW_THINGS)
@pytest.mark.parametrize("owner", ["memory", "erased memory", "message", "earlier memory", "earlier message"])
def test_guarantee_2_an_import_cannot_reuse_an_id(kind, owner):
    story = given(sample_commands.add_memory(), sample_commands.add_messages("hello", "again"))
    identifier = story.facts[1].subject.removeprefix("message/") if owner == "message" else story.id("memory")
    earlier_steps = []
    if owner == "erased memory":
        story.when(sample_commands.delete_memory(identifier))
    elif owner.startswith("earlier"):
        identifier = FIRST
        earlier_steps = [{"id": FIRST, "fact": NEW_THINGS[owner.removeprefix("earlier ")]}]

    story.when(sample_commands.import_records(*earlier_steps, {"id": identifier, "fact": NEW_THINGS[kind]}))
    story.refused(Reason.VERSION_MISMATCH, "this id is in use")
    assert story.when(sample_commands.import_records(*earlier_steps, {"id": SECOND, "fact": NEW_THINGS[kind]})).facts


def test_guarantee_10_an_imported_event_needs_content():
    def import_event(body):
        return sample_commands.import_space(
            FIRST,
            {"id": FIRST, "fact": {"change": "space"}},
            {"id": SECOND, "fact": {"change": "opened", "participants": ["ann"]}},
            {"id": SECOND, "fact": {"change": "event", "sequence": 0, "body": body, "emitter": {"type": "agent"}}},
        )

    story = given().when(import_event({"parcel": "ZX81"})).refused(Reason.INVALID, "content")
    assert story.when(import_event({"content": "hello"})).facts


@pytest.mark.timeout(20)  # An endless loop would exhaust memory.
def test_guarantee_10_imported_memories_that_replace_each_other_do_not_block_the_sequencer():
    origin = {"piece": THIRD, "cites": [THIRD], "model": "small", "lineage": FIRST}
    learned = NEW_THINGS["memory"] | {"conversation": "imported", "learned": origin}
    story = given(
        sample_commands.import_records(
            {"id": THIRD, "fact": NEW_THINGS["message"]},
            {"id": FIRST, "fact": learned},
            {"id": SECOND, "fact": learned},
            {"id": FIRST, "fact": {"change": "retired", "why": "replaced", "by": SECOND}},
            {"id": SECOND, "fact": {"change": "retired", "why": "replaced", "by": FIRST}},
        )
    )
    assert isinstance(story.when(sample_commands.delete_memory(FIRST)).facts[0].payload, MemoryErased)


@pytest.mark.parametrize(
    "take_back",
    [sample_commands.delete_message, lambda message: sample_commands.undo({"message": message, "withdrawn": True})],
    ids=["erased", "withdrawn"],
)
def test_a_memory_is_imported_only_while_its_stored_source_message_stands(take_back):
    story = given(sample_commands.add_messages("hello", "again"))
    source = story.facts[0].subject.removeprefix("message/")

    def import_memory(identifier):
        return sample_commands.import_records({"id": identifier, "fact": NEW_THINGS["memory"], "sources": [source]})

    assert story.when(import_memory(FIRST)).facts
    assert story.when(take_back(source)).facts
    story.when(import_memory(SECOND)).refused(Reason.VERSION_MISMATCH, "erased or withdrawn")


def import_session(*changes):
    return sample_commands.import_space(
        FIRST,
        {"id": FIRST, "fact": {"change": "space"}},
        {"id": SECOND, "fact": {"change": "opened", "participants": ["ann"]}},
        *({"id": SECOND, "fact": change} for change in changes),
    )


def test_guarantee_1_the_events_of_an_import_must_be_in_order():
    earlier, later = (
        {"change": "event", "sequence": sequence, "body": {"content": "hello"}, "emitter": {"type": "agent"}}
        for sequence in (0, 2)
    )
    story = given().when(import_session(later, earlier)).refused(Reason.VERSION_MISMATCH, "already used")
    assert story.when(import_session(earlier, later)).facts


def test_an_imported_change_cannot_add_a_trigger_that_the_server_has_disabled():
    strategies = [{"type": "soft_delete", "trigger": {"never": True}}]
    command = import_session({"change": "changed", "version": 2, "lifecycle_strategies": strategies})
    given(rules=Rules(never_allowed=False)).when(command).refused(Reason.INVALID, "'never' is not enabled")
    assert given(rules=Rules(never_allowed=True)).when(command).facts
