"""Which spaces, sessions and events an import may add or change."""

import pytest

from mnemolog.domain.aggregates.named_session import SPACE_KEY, find_slot
from mnemolog.domain.aggregates.session import EventAppended, EventUpdated, SessionCreated, SessionUpdated
from mnemolog.domain.aggregates.space import SpaceCreated, SpaceUpdated
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.outcomes import Reason
from tests.support.given import NOON, given
from tests.support.sample_commands import add_event, import_space

pytestmark = pytest.mark.unit

SLOT = find_slot("acme", "ann")
SPACE, SESSION, OTHER = (make_id(NOON, SLOT, bytes(32), nth) for nth in range(3))
ELSEWHERE = make_id(NOON, SLOT ^ 1, bytes(32), 0)
NEVER = [{"type": "soft_delete", "trigger": {"never": True}}]
NAMED = {"named": True, "deduplication_key": "order"}


def step(change, identifier=SESSION, **fields):
    return {"id": identifier, "fact": {"change": change, **fields}}


def space(identifier=SPACE, **fields):
    return step("space", identifier, **fields)


def opened(identifier=SESSION, **fields):
    return step("opened", identifier, **{"participants": ["ann"]} | fields)


def event(sequence, **fields):
    return step("event", sequence=sequence, **{"body": {"content": "hello"}, "emitter": {"type": "agent"}} | fields)


def import_after(stored, steps):
    story = given(import_space(SPACE, *stored)) if stored else given()
    return story.when(import_space(SPACE, *steps))


OPEN = [space(), opened()]
CHANGED, DUE, DONE = step("changed", version=2, description="new"), step("due"), step("done")
IN_USE, EXISTS = (Reason.VERSION_MISMATCH, "this id is in use"), (Reason.VERSION_MISMATCH, "cannot overwrite")
KEYED = [opened(deduplication_key="order"), opened(OTHER, deduplication_key="order")]
REJECTIONS = {
    "another space": ([], [space(OTHER)], IN_USE),
    "a space with a key of another slot": ([], [space(deduplication_key="elsewhere")], IN_USE),
    "a stored space": ([space()], [space()], IN_USE),
    "a session in another slot": ([], [space(), opened(ELSEWHERE)], IN_USE),
    "a session without a space": ([], [opened()], (Reason.NOT_FOUND, "space")),
    "a session twice": ([], [*OPEN, opened()], IN_USE),
    "a stored session": (OPEN, [opened()], IN_USE),
    "a disabled trigger": ([], [space(), opened(lifecycle_strategies=NEVER)], (Reason.INVALID, "not enabled")),
    "a key twice": ([], [space(), *KEYED], (Reason.KEY_TAKEN, "key")),
    "a stored key": ([space(), KEYED[0]], KEYED[1:], (Reason.KEY_TAKEN, "key")),
    "an event without a session": ([space()], [event(0)], (Reason.NOT_FOUND, "session")),
    "a stored event": ([*OPEN, event(0)], [event(0)], (Reason.VERSION_MISMATCH, "already used")),
    "an event in a gap": ([], [*OPEN, event(0), event(2), event(0), event(1)], (Reason.VERSION_MISMATCH, "used")),
    "a stranger's event": ([], [*OPEN, event(0, emitter={"type": "user", "id": "bob"})], (Reason.NOT_PARTICIPANT, "")),
    "a change to a stored session": (OPEN, [CHANGED], EXISTS),
    "a change to a stored session after an extraction": (OPEN, [DUE, CHANGED], EXISTS),
    "an extraction due twice": ([], [*OPEN, DUE, DUE], EXISTS),
    "an extraction that was never due": ([], [*OPEN, DONE], EXISTS),
    "an extraction done twice": ([], [*OPEN, DUE, DONE, DONE], EXISTS),
}


@pytest.mark.parametrize(("stored", "steps", "rejection"), REJECTIONS.values(), ids=REJECTIONS)
def test_guarantee_10_an_import_is_rejected_for_its_last_step(stored, steps, rejection):
    story = import_after(stored, steps).refused(*rejection)
    if steps[:-1]:
        assert story.when(import_space(SPACE, *steps[:-1])).facts


@pytest.mark.parametrize(
    ("stored", "steps", "payloads"),
    [
        ([], [space(), space(description="new")], [SpaceCreated, SpaceUpdated]),
        ([space()], [opened(), opened(OTHER), CHANGED], [SessionCreated, SessionCreated, SessionUpdated]),
        ([*OPEN, event(0)], [event(1), event(5), event(1)], [EventAppended, EventAppended, EventUpdated]),
    ],
)
def test_an_import_updates_what_its_earlier_steps_have_added(stored, steps, payloads):
    import_after(stored, steps).then(*payloads)


def test_an_import_cannot_add_a_session_to_another_users_space():
    given(import_space(SPACE, space())).when(import_space(SPACE, opened(), user="bob")).refused(Reason.NOT_FOUND)


def test_an_import_cannot_add_a_second_space_with_the_same_key():
    story = given(add_event(user="ann"))
    story.when(import_space(SPACE, space(deduplication_key=SPACE_KEY))).refused(Reason.KEY_TAKEN)


@pytest.mark.parametrize(
    ("key", "fields"),
    [(None, {}), (SPACE_KEY, {"participants": ["bob"]}), (SPACE_KEY, {"deduplication_key": None})],
    ids=["an ordinary space", "another participant", "no name"],
)
def test_guarantee_10_a_named_session_needs_a_name_its_user_and_the_space_for_named_sessions(key, fields):
    import_after([], [space(deduplication_key=key), opened(**NAMED | fields)]).refused(Reason.INVALID, "named session")


@pytest.mark.parametrize("stored", [0, 1])
def test_an_imported_named_session_can_be_continued_by_its_name(stored):
    steps = [space(deduplication_key=SPACE_KEY), opened(**NAMED), event(3, body={"parcel": "ZX81"})]
    story = import_after(steps[:stored], steps[stored:])
    assert story.facts[-1].payload.user == "ann"
    assert story.when(add_event("order", user="ann")).then(EventAppended).facts[0].subject == "event/4"


@pytest.mark.parametrize(("fields", "types"), [({}, ["soft_delete"]), (NAMED, [])])
def test_only_an_ordinary_session_gets_the_default_strategy(fields, types):
    story = import_after([space(deduplication_key=SPACE_KEY)], [opened(**fields)])
    assert [strategy.type for strategy in story.body(story.stream("session")).strategies] == types
