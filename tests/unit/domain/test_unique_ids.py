"""Ids are unique even if a publisher reuses a secret, and old logs with duplicate ids still work."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from mnemolog.domain.aggregates.memory import MemoryAdded
from mnemolog.domain.aggregates.space import SpaceCreated
from mnemolog.domain.codec import decode_command
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.workers.retention.eraser import ACTOR, proposals
from tests.support.given import Story, given
from tests.support.sample_commands import (
    add_memory,
    add_message,
    create_session,
    create_space,
    delete_memory,
    erase,
    erase_owner,
    erase_range,
    put_memory,
)

pytestmark = pytest.mark.unit

BEFORE = Rules(unique_ids=False)
PAIRS: dict[str, tuple[Callable[[Story], Command], Callable[[Story], Command]]] = {
    "memories": (lambda _: add_memory("x"), lambda _: add_memory("y")),
    "memories with keys": (lambda _: put_memory("a"), lambda _: put_memory("b")),
    "messages of a group": (lambda _: add_message("x"), lambda _: add_message("y")),
    "messages of a new group": (lambda _: add_message("x", group="new"), lambda _: add_message("y", group="new")),
    "messages of two new groups": (lambda _: add_message("x", group="a"), lambda _: add_message("y", group="b")),
    "messages of an old and a new group": (lambda _: add_message("x"), lambda _: add_message("y", group="new")),
    "sessions": (lambda s: create_session(s.id("space")), lambda s: create_session(s.id("space"), description="y")),
    "erasures": (lambda _: erase_owner(), lambda _: erase_owner()),
}


def doubled(story: Story, one: Command, other: Command) -> Story:
    """Send two commands with the same secret in the same millisecond. The first is accepted."""
    assert story.when(one).facts
    story.told -= 1
    return story.when(other, at=story.now, key=f"other than {story.told}")


@pytest.mark.parametrize("pair", PAIRS.values(), ids=PAIRS.keys())
def test_guarantee_4_reusing_a_command_secret_overwrites_nothing(
    pair: tuple[Callable[[Story], Command], Callable[[Story], Command]],
) -> None:
    """The second command would get the same id as the first, so it is rejected. Resending it succeeds."""
    story = given(add_memory(), add_message(), create_space())
    one, other = (make_command(story) for make_command in pair)
    doubled(story, one, other).refused(Reason.INVALID, "secret")
    assert story.when(other).facts


def test_guarantee_4_two_users_spaces_never_share_an_id() -> None:
    """Two spaces created with the same secret would get the same id if their keys share a slot."""
    keys = (f"k{number}" for number in range(100_000))
    key = next(key for key in keys if slot_of("acme", "u2", key) == slot_of("acme", "u1", "K"))
    one, other = create_space("u1", deduplication_key="K"), create_space("u2", deduplication_key=key)
    doubled(given(), one, other).refused(Reason.INVALID).when(other).then(SpaceCreated)


def test_an_erased_id_is_not_reused() -> None:
    """A command repeated after the window, with the clock set back, must not bring back erased text."""
    story = given(rules=Rules(window_size=1))
    story.when(add_memory("x"))
    at, said = story.now, story.told
    story.when(delete_memory(story.id("memory")))
    story.told = said - 1
    story.when(add_memory("x"), at=at, key="again").refused(Reason.INVALID)


def test_the_earlier_rules_still_accept_a_duplicate_id() -> None:
    """The same commands under the same rules must always give the same facts."""
    story = doubled(given(rules=BEFORE), add_memory("x"), add_memory("y")).then(MemoryAdded)
    assert [(fact.stream, fact.version) for fact, _ in story.log] == [(story.stream("memory"), n) for n in (0, 1)]
    assert BEFORE.hash != Rules().hash


# ---- logs that hold ids made twice -----------------------------------------------------------------------------------


TWIN = next(f"bot-{n}" for n in range(100_000) if slot_of("acme", f"bot-{n}", "ann") == slot_of("acme", "bot", "ann"))
"""An agent name that maps to the same slot as "bot"."""


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (lambda s: create_session(s.id("space")), lambda s: create_session(s.id("space"))),
        (lambda _: add_memory(), lambda _: add_memory(agent=TWIN)),
        (lambda _: add_message(group="a"), lambda _: add_message(group="b")),
        (lambda _: add_message(), lambda _: add_message(agent=TWIN)),
    ],
    ids=["sessions", "memories", "groups", "messages of two owners"],
)
@pytest.mark.parametrize("facts_per_round", [1, 100])
def test_guarantee_7_streams_with_duplicate_ids_are_erased_and_the_eraser_finishes(
    one: Callable[[Story], Command], other: Callable[[Story], Command], facts_per_round: int
) -> None:
    """The eraser must not keep writing erasures that remove nothing."""
    story = given(create_space(), add_memory(), add_memory(agent=TWIN), rules=BEFORE)
    assert doubled(story, one(story), other(story)).facts
    story.rules = Rules()
    # Add records after the stale index rows left by the duplicates. A small eraser round may see only stale rows.
    for later in (create_session(story.id("space")), add_memory(), add_memory(agent=TWIN)):
        assert story.when(later).facts
    for erasure in (erase("space", story.id("space")), erase_owner(), erase_owner(agent=TWIN)):
        assert story.when(erasure).facts
    for _ in range(10):
        for record in proposals(story.state, bytes, facts=facts_per_round):
            assert story.when(decode_command(record).command, by=ACTOR).facts
    assert not story.state.erasing
    took = [
        (f.stream, [gone.version for gone in f.payload.took]) for f, _ in story.log if isinstance(f.payload, Erased)
    ]
    assert all(versions for _, versions in took)
    gone = {(stream, version) for stream, versions in took for version in versions}
    assert gone == {(f.stream, f.version) for f, _ in story.log if not isinstance(f.payload, Erased)}


def test_the_earlier_rules_still_erase_nothing_for_the_stale_row_of_a_duplicate_session() -> None:
    """An audit of an old log must decide these steps as they were decided then."""
    story = given(create_space(), rules=BEFORE)
    space = story.id("space")
    assert doubled(story, create_session(space), create_session(space)).facts
    assert story.when(erase("session", story.id("session"))).facts
    assert story.when(erase("space", space)).facts
    assert story.when(erase_range("contents", space), by=ACTOR).only(Erased).took == ()
