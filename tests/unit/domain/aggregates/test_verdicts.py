"""What a learned memory's fate means for the messages that it cites, before and after its erasure."""

from itertools import count

import pytest

from mnemolog.domain.aggregates import lineage, memory
from mnemolog.domain.aggregates.learning import Learn
from mnemolog.domain.aggregates.message import MessageRead, message_of
from mnemolog.domain.aggregates.state import MemoryState
from mnemolog.domain.aggregates.verdicts import NAMES, Verdict, judge
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import DAY, to_text
from tests.support import sample_commands as commands
from tests.support.given import NOON, given

pytestmark = pytest.mark.unit

NEIGHBOUR = next(user for user in map(str, count()) if slot_of("acme", "bot", user) == slot_of("acme", "bot", "ann"))


def replaced(by, **fields):
    return {"retired": "replaced", "successor": by, **fields}


WISH, RETRACTION = {"kind": "wish", "pinned": True}, {"kind": "retraction"}
CLOSED, OUTDATED = Verdict("closed"), Verdict("outdated")
INFERRED = Verdict("outdated", "said b", is_inferred=True)
FORGOTTEN_BY_A, FORGOTTEN_BY_B = (Verdict("forgotten", f"said {name}", name) for name in "ab")
FAMILIES = {
    "current": ({"a": {}}, None),
    "a wish": ({"a": WISH}, None),
    "an unpinned wish": ({"a": {"kind": "wish"}}, CLOSED),
    "undone": ({"a": {"retired": "undone"}}, None),
    "an undone, unpinned wish": ({"a": {"kind": "wish", "retired": "undone"}}, CLOSED),
    "removed": ({"a": {"retired": "removed"}}, OUTDATED),
    "reworded": ({"a": {"reworded": True}}, OUTDATED),
    "replaced": ({"a": replaced("b"), "b": {}}, INFERRED),
    "replaced twice": ({"a": replaced("b"), "b": replaced("c"), "c": {}}, INFERRED),
    "replaced, then true again": ({"a": replaced("b"), "b": replaced("c"), "c": {"repeats": "a"}}, None),
    "imported as a cycle": ({"a": replaced("b"), "b": replaced("a")}, OUTDATED),
    "contained in another": ({"a": {"retired": "repeated", "successor": "b"}, "b": {}}, None),
    "retracted": ({"a": replaced("b"), "b": RETRACTION}, FORGOTTEN_BY_B),
    "replaced, then retracted": ({"a": replaced("c"), "c": replaced("b"), "b": RETRACTION}, FORGOTTEN_BY_B),
    "retracted by a reworded memory": ({"a": replaced("b"), "b": RETRACTION | {"reworded": True}}, OUTDATED),
    "a retracted wish": ({"a": replaced("b", **WISH), "b": RETRACTION}, Verdict("outdated", "said b", "b")),
    "a wish retracted twice": (
        {"a": replaced("b", **WISH), "b": replaced("c", **RETRACTION), "c": RETRACTION},
        Verdict("outdated", "said b", "b"),
    ),
    "a wish retracted with a fact": ({"a": replaced("b", **WISH), "c": replaced("b"), "b": RETRACTION}, FORGOTTEN_BY_B),
    "a retraction that matched nothing": ({"a": RETRACTION}, None),
    "a retraction in another lineage": ({"a": RETRACTION | {"lineage": "b"}}, FORGOTTEN_BY_A),
    "a retraction that joined a lineage": ({"a": RETRACTION | {"joins": ("b",)}}, FORGOTTEN_BY_A),
    "a retraction of what was learned later": ({"a": RETRACTION, "b": replaced("a")}, FORGOTTEN_BY_A),
    "a retraction of a wish": ({"a": RETRACTION, "b": replaced("a", **WISH)}, None),
    "a retraction beside a replacement": ({"a": RETRACTION, "b": replaced("c"), "c": {}}, None),
    "a less detailed retraction": ({"a": RETRACTION | {"lineage": "b", "within": "b"}}, None),
    "a repeated retraction": (
        {"a": RETRACTION | {"lineage": "b", "repeats": "b"}, "b": RETRACTION | replaced("a", retired="repeated")},
        None,
    ),
}


@pytest.mark.timeout(20)  # An endless loop would exhaust memory.
@pytest.mark.parametrize(("members", "verdict"), FAMILIES.values(), ids=FAMILIES)
def test_a_memorys_verdict_follows_from_its_successors(members, verdict):
    family = {
        name: MemoryState(**{"lineage": "a", "cites": ("earlier", f"said {name}")} | fields)
        for name, fields in members.items()
    }
    assert judge("a", family) == verdict


def say(story, **talk):
    return message_of(story.when(commands.add_message(**talk)).facts[0].subject)


def learn(story, old=None, **fields):
    """Learn one memory from a new message, and return the memory's fact."""
    messages = [say(story)]
    link = {"replaces": {"id": old.subject, "version": 1}} if old else {}
    sentence = {"content": "text", "cites": messages, **link, **fields}
    return story.when(Learn(target=commands.learn(messages).target, parts=[sentence])).facts[0]


def source(fact):
    return fact.payload.learned.cites[0]


def list_verdicts(story):
    return {
        (message_of(fact.subject), name, getattr(fact.payload, name))
        for fact in story.facts
        for name in NAMES
        if isinstance(fact.payload, MessageRead) and getattr(fact.payload, name)
    }


def is_current(story, fact):
    return memory.current(story.state, fact.stream, story.now) is not None


@pytest.mark.parametrize(("kind", "returns"), [("fact", True), ("retraction", False)])
def test_guarantee_7_a_memory_returns_when_its_successor_is_erased_unless_it_was_retracted(kind, returns):
    story = given()
    old = learn(story)
    assert story.when(commands.delete_message(source(learn(story, old, kind=kind)))).facts
    assert is_current(story, old) == returns


@pytest.mark.parametrize(
    ("change", "returns"),
    [
        (lambda identifier: commands.update_memory(identifier, metadata={"checked": True}), True),
        (lambda identifier: commands.update_memory(identifier, content="corrected"), False),
        (commands.retire_memory, False),
    ],
    ids=["tagged", "reworded", "retired"],
)
def test_the_oldest_copy_stays_retired_if_a_caller_outdated_the_newest_and_both_newer_ones_are_erased(change, returns):
    story = given()
    oldest = newest = learn(story)
    for _ in range(2):
        messages = [say(story, group="other")]
        link = {"replaces": {"id": newest.subject, "version": 1}, "repeats": newest.subject}
        target = commands.learn(messages, group="other").target
        newest = story.when(Learn(target=target, parts=[{"content": "text", "cites": messages, **link}])).facts[0]
    assert story.when(change(newest.subject)).facts
    assert story.when(commands.delete_conversation(group="other")).facts
    assert is_current(story, oldest) == returns


@pytest.mark.parametrize(("invoker", "is_forgotten"), [("ann", True), (NEIGHBOUR, False)])
def test_a_retraction_forgets_only_the_messages_of_its_own_user(invoker, is_forgotten):
    story = given()
    secret = say(story, invoker=invoker)
    retraction = learn(story, kind="retraction", forgets=[secret, "no-such-message"])
    assert list_verdicts(story) == ({(secret, "forgotten", source(retraction))} if is_forgotten else set())
    assert list(retraction.payload.learned.joins or ()) == ([secret] if is_forgotten else [])


@pytest.mark.parametrize(("days", "is_late"), [(-1, True), (0, False), (1, False)])
def test_a_memory_from_earlier_messages_does_not_replace_one_from_later_messages(days, is_late):
    story = given()
    first = learn(story, created=to_text(NOON - 5 * DAY))
    second = learn(story, first, created=to_text(NOON + (days - 5) * DAY))
    assert (is_current(story, first), is_current(story, second)) == (is_late, not is_late)


@pytest.mark.parametrize(
    ("kind", "pinned", "inherits"), [("fact", True, True), ("fact", False, False), ("retraction", True, False)]
)
def test_a_pin_moves_only_to_a_successor_of_the_same_kind(kind, pinned, inherits):
    story = given()
    old = learn(story)
    if pinned:
        assert story.when(commands.update_memory(old.subject, pinned=True)).facts
    new = learn(story, kind=kind, replaces={"id": old.subject, "version": 1 + pinned})
    assert story.body(new.stream).pinned == inherits


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ({"a": {}, "b": {}}, {"a": ("replaced", "b")}),
        ({"a": {}, "b": {"repeats": "a"}}, {"a": ("repeated", "b")}),
        ({"a": {}, "b": {"within": "a"}}, {"b": ("repeated", "a")}),
        ({"a": {"within": "gone"}, "b": {"within": "gone"}}, {}),
        ({"a": {"within": "gone"}, "b": {"within": "gone"}, "c": {}}, dict.fromkeys("ab", ("replaced", "c"))),
        ({"a": {}, "b": {"retired": "undone"}, "c": {}}, {"a": ("replaced", "c")}),
        ({"a": replaced("b"), "b": {}}, {}),
        ({"a": {"retired": "removed"}, "b": {}}, {}),
        ({"a": {"lineage": "other", "joins": ("a",)}, "b": {}}, {}),
        ({"a": {"kept": True}, "b": {}}, {}),
        ({"a": {"edited": True, "reworded": True}, "b": RETRACTION}, {}),
        ({"a": {"edited": True}, "b": {}}, {}),
        ({"a": {"edited": True}, "b": {}, "c": RETRACTION}, {"a": ("replaced", "b"), "b": ("replaced", "c")}),
    ],
)
def test_a_lineage_retires_its_own_superseded_members_unless_a_caller_changed_them(members, expected):
    states = {f"acme/memory/{name}": MemoryState(**{"lineage": "a"} | fields) for name, fields in members.items()}
    drafts = lineage.settle("a", states, Rules())
    assert {draft.subject: (draft.payload.why, draft.payload.by) for draft in drafts} == expected


def test_older_rules_do_not_let_a_retraction_retire_a_tagged_fact():
    states = {"acme/memory/a": MemoryState(lineage="a", edited=True), "acme/memory/b": MemoryState(**RETRACTION)}
    assert not list(lineage.settle("a", states, Rules(verdicts=False)))


@pytest.mark.timeout(20)  # An endless loop would exhaust memory.
def test_guarantee_10_imported_memories_that_contain_each_other_do_not_block_the_sequencer():
    states = {f"acme/memory/{one}": MemoryState(lineage="a", edited=True, within=other) for one, other in ("ab", "ba")}
    assert not list(lineage.settle("a", states, Rules()))


@pytest.mark.parametrize(("last", "is_pinned"), [({}, True), ({"kind": "wish"}, False), ({"joins": ("a",)}, False)])
def test_a_restored_memory_gets_no_pin_from_another_kind_or_another_lineage(last, is_pinned):
    states = {"acme/memory/a": MemoryState(lineage="a", **replaced("b")), "acme/memory/b": None}
    (restoration,) = lineage.settle("a", states, Rules(), last=MemoryState(pinned=True, **last))
    assert bool(restoration.payload.pinned) == is_pinned


@pytest.mark.parametrize(("fate", "verdict"), [("current", "closed"), ("retired", "outdated"), ("undone", None)])
def test_guarantee_7_an_erased_memory_is_not_learned_again_unless_it_was_undone(fate, verdict):
    story = given()
    fact = learn(story)
    if fate == "retired":
        assert story.when(commands.retire_memory(fact.subject)).facts
    elif fate == "undone":
        assert story.when(commands.undo({"memory": fact.subject, "expected": 1, "standing": "undone"})).facts
    story.when(commands.delete_memory(fact.subject))
    assert list_verdicts(story) == ({(source(fact), verdict, source(fact))} if verdict else set())


@pytest.mark.parametrize(("kind", "verdict"), [("fact", "outdated"), ("retraction", "forgotten")])
def test_guarantee_7_erasing_a_replaced_memory_records_the_message_that_replaced_it(kind, verdict):
    story = given()
    old = learn(story)
    new = learn(story, old, kind=kind)
    story.when(commands.delete_memory(old.subject))
    assert list_verdicts(story) == {(source(old), verdict, source(new))}


@pytest.mark.parametrize("is_retired", [False, True])
def test_erasing_a_message_keeps_a_callers_verdict_on_other_cited_messages_but_not_an_inferred_one(is_retired):
    story = given()
    first, second = say(story), say(story)
    sentence = {"content": "text", "cites": [first, second]}
    old = story.when(Learn(target=commands.learn([first, second]).target, parts=[sentence])).facts[0]
    new = learn(story, old)
    if is_retired:
        assert story.when(commands.retire_memory(new.subject)).facts
    story.when(commands.delete_message(first))
    assert list_verdicts(story) == ({(second, "outdated", second)} if is_retired else set())
