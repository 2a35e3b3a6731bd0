"""The eraser removes the facts of hidden streams, one range per stream and round."""

from __future__ import annotations

from typing import TypedDict, Unpack

import pytest

from mnemolog.domain.aggregates.memory import MemoryErased
from mnemolog.domain.aggregates.state import Ended
from mnemolog.domain.codec import decode_command
from mnemolog.domain.erasure.ranges import EraseRange
from mnemolog.domain.values.ids import slot_in
from mnemolog.workers.retention.eraser import ACTOR, proposals
from tests.support.given import Story, given
from tests.support.sample_commands import add_memory, delete_memory, update_memory

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def small_ranges(monkeypatch: pytest.MonkeyPatch) -> None:
    """Limit a command to two facts, so that a longer stream needs the eraser."""
    monkeypatch.setattr("mnemolog.domain.erasure.ranges.ERASE_LIMIT", 2)


class Budget(TypedDict, total=False):
    """The optional limit on the facts that one round erases."""

    facts: int


def zeros(count: int) -> bytes:
    return bytes(count)


def hide(story: Story, changes: int = 2) -> str:
    """Add, change and delete a memory that is too large to be erased at once. Return its id."""
    memory = story.when(add_memory()).id("memory")
    for n in range(changes):
        story.when(update_memory(memory, content=f"text {n}"))
    story.when(delete_memory(memory))
    return memory


def test_nothing_is_proposed_if_no_erasure_is_pending() -> None:
    """The eraser ignores a live memory, and a memory that was small enough to be erased at once."""
    story = given(add_memory(), add_memory("another"))
    story.when(delete_memory(story.id("memory")))
    assert not proposals(story.state, zeros)


def test_one_range_is_proposed_for_each_pending_stream() -> None:
    """Each proposal has the eraser as its actor, and the memory's tenant and slot."""
    story = given(tenant="acme/labs")
    waiting = {hide(story) for _ in range(3)}
    proposed = [decode_command(record) for record in proposals(story.state, zeros)]
    assert {envelope.command.target.id for envelope in proposed if isinstance(envelope.command, EraseRange)} == waiting
    for envelope in proposed:
        assert isinstance(envelope.command, EraseRange)
        assert (envelope.tenant, envelope.actor) == ("acme/labs", ACTOR)
        assert envelope.slot == slot_in(envelope.command.target.id)
        assert envelope.command.target.kind == "memory"


def test_the_fact_budget_is_shared_among_the_pending_streams() -> None:
    """Three streams each get a third of the budget, which is 100 by default, but at least one fact."""
    story = given()
    for _ in range(3):
        hide(story)

    def limits(**budget: Unpack[Budget]) -> list[int | None]:
        proposed = [decode_command(record).command for record in proposals(story.state, zeros, **budget)]
        return [command.target.limit for command in proposed if isinstance(command, EraseRange)]

    assert (limits(), limits(facts=15), limits(facts=1)) == ([33] * 3, [5] * 3, [1] * 3)


def test_a_range_proposed_twice_has_the_same_command_id() -> None:
    """The id depends only on the stream and its lowest remaining fact, so the next range has another id."""
    story = given()
    hide(story)
    (first,) = proposals(story.state, zeros)
    (again,) = proposals(story.state, lambda count: b"\1" * count)
    assert first.headers["ce_id"] == again.headers["ce_id"]
    story.when(decode_command(first).command, by=ACTOR)
    (following,) = proposals(story.state, zeros)
    assert following.headers["ce_id"] != first.headers["ce_id"]


def test_each_proposal_has_a_unique_secret() -> None:
    """Erasure salts come from 32 bytes of fresh entropy per command."""
    story = given()
    hide(story)
    hide(story)
    drawn = iter(range(1, 10))
    secrets = [decode_command(record).secret for record in proposals(story.state, lambda n: bytes([next(drawn)]) * n)]
    assert secrets == [b"\1" * 32, b"\2" * 32]


def test_at_most_twenty_ranges_are_proposed_per_round() -> None:
    """The limit leaves room for users' commands. The other streams follow in later rounds."""
    story = given()
    for _ in range(25):
        hide(story)
    assert len(proposals(story.state, zeros)) == 20
    rounds = 0
    while proposed := proposals(story.state, zeros):
        rounds += 1
        for record in proposed:
            story.when(decode_command(record).command, by=ACTOR)
            story.only(MemoryErased)
    assert rounds == 4  # Two ranges per stream: two rounds for the first 20 streams, and two for the other 5.
    assert {type(story.body(story.stream("memory", n))) for n in range(25)} == {Ended}


def test_a_stream_is_erased_in_ranges_from_its_oldest_fact() -> None:
    """Each version is erased once, and only the last range ends the stream."""
    story = given()
    hide(story, changes=4)
    taken: list[list[int]] = []
    while proposed := proposals(story.state, zeros):
        (record,) = proposed
        erased = story.when(decode_command(record).command, by=ACTOR).only(MemoryErased)
        taken.append([took.version for took in erased.took])
        assert erased.ended is not bool(story.state.erasing)
    assert taken == [[0, 1], [2, 3], [4, 5]]
