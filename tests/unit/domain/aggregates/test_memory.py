"""Decisions about memories: ownership, updates and erasure."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryDeleted, MemoryErased, MemoryUpdated, hash_owner
from mnemolog.domain.aggregates.state import Ended, MemoryState
from mnemolog.domain.erasure import ranges
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.streams import own_id
from tests.support.given import NOON, given
from tests.support.sample_commands import add_memory, delete_memory, erase_range, update_memory

pytestmark = pytest.mark.unit

NEVER_MADE = "01a1ee56-5e7b-82f6-9107-b841a9b0cc2c"


def test_a_memory_is_stored_in_its_owners_slot() -> None:
    """All memories of an agent and invoker share one writer, but each has its own stream."""
    story = given(add_memory("likes tea", metadata={"b": 1, "a": None}))
    story.then(MemoryAdded(agent="bot", invoker="ann", content="likes tea", metadata={"b": 1, "a": None}))
    assert story.facts[0].slot == slot_of("acme", "bot", "ann")
    assert story.facts[0].subject == story.id("memory")
    story.when(add_memory("likes tea")).then(MemoryAdded)
    assert story.id("memory", 0) != story.id("memory", 1)
    assert [fact.ordinal for fact, _ in story.log] == [0, 1]


def test_a_memory_with_a_duplicated_id_is_listed_once_for_its_owner() -> None:
    """A command repeated after the idempotency window, with the clock set back, generates the same id again.

    Such commands are now rejected, but old logs may contain them. A stale entry would survive the erasure, and make the
    states of the full and compacted logs differ.
    """
    story = given(rules=Rules(window_size=1, unique_ids=False))
    story.when(add_memory("a"), key="same", at=NOON)
    stream, mark = story.stream("memory"), hash_owner(story.state, "acme", "bot", "ann")
    story.when(add_memory("b"), key="other")
    story.told = 0  # reuse the same record and secret
    story.when(add_memory("a"), key="same", at=NOON)
    assert [fact.stream for fact, _ in story.log].count(stream) == 2
    assert [row.ordinal for row in story.state.list_owned(mark, 9) if row.stream == stream] == [2]
    story.when(delete_memory(own_id(stream)))
    assert not [row for row in story.state.list_owned(mark, 9) if row.stream == stream]


def test_the_last_writer_wins_for_memory_updates() -> None:
    story = given(add_memory())
    memory = story.id("memory")
    story.when(update_memory(memory, content="x")).then(MemoryUpdated(content="x"))
    story.when(update_memory(memory, metadata=None)).then(MemoryUpdated(metadata=None))
    assert story.facts[0].version == 2


def test_guarantee_8_another_tenants_memory_is_not_found() -> None:
    story = given(add_memory())
    memory = story.id("memory")
    for command in (update_memory(memory, content="x"), delete_memory(memory)):
        story.when(command, tenant="evil").refused(Reason.NOT_FOUND)
    nothing = story.when(update_memory(NEVER_MADE, content="x")).refused(Reason.NOT_FOUND).result
    assert story.when(update_memory(memory, content="x"), tenant="evil").result == nothing
    story.when(update_memory(memory, content="x")).then(MemoryUpdated)


@pytest.mark.parametrize("text", ["", "nonsense", "x" * 129, NEVER_MADE.upper(), NEVER_MADE.replace("-8", "-4", 1)])
def test_guarantee_10_a_malformed_id_is_rejected_or_not_found(text: str) -> None:
    try:
        command = delete_memory(text)
    except ValidationError:
        assert not 1 <= len(text) <= 128
    else:
        given().when(command).refused(Reason.NOT_FOUND)


def test_a_deleted_memory_is_erased_at_once() -> None:
    """One fact erases all versions. None of the caller's text is left in that fact or in the state."""
    story = given(add_memory("a secret"), lambda s: update_memory(s.id("memory"), content="a secret too"))
    memory, taken = story.id("memory"), [fact for fact, _ in story.log]
    story.when(delete_memory(memory)).then(MemoryErased)
    payload = story.only(MemoryErased)
    assert payload.ended
    assert [(t.version, t.ordinal, t.link, t.subject) for t in payload.took] == [
        (f.version, f.ordinal, f.link.hex(), memory) for f in taken
    ]
    value = story.log[-1][1].value
    assert value is not None
    for text in (b"secret", b"bot", b"ann"):
        assert text not in value
    assert story.body(story.stream("memory")) == Ended()
    for command in (update_memory(memory, content="x"), delete_memory(memory)):
        story.when(command).refused(Reason.NOT_FOUND)


def test_a_memory_with_too_many_facts_for_one_command_is_hidden_first() -> None:
    """Ranges then erase the lowest versions first. The last range also erases the fact that hid the memory."""
    with patch.object(ranges, "ERASE_LIMIT", 3):
        story = given(add_memory(), *[lambda s: update_memory(s.id("memory"), content="x")] * 6)
        memory, stream = story.id("memory"), story.stream("memory")
        story.when(delete_memory(memory)).then(MemoryDeleted)
        assert story.state.erasing == {stream}
        story.when(update_memory(memory, content="x")).refused(Reason.NOT_FOUND)
        story.when(delete_memory(memory)).refused(Reason.NOT_FOUND)
        took = []
        while story.state.erasing:
            story.when(erase_range("memory", memory), by="worker/eraser").then(MemoryErased)
            payload = story.only(MemoryErased)
            took.append(([t.version for t in payload.took], payload.ended))
        assert took == [([0, 1, 2], False), ([3, 4, 5], False), ([6, 7], True)]
        assert story.body(stream) == Ended()
        story.when(erase_range("memory", memory), by="worker/eraser").refused(Reason.NOT_FOUND)


def test_erase_range_rejects_a_memory_that_is_not_hidden() -> None:
    story = given(add_memory())
    story.when(erase_range("memory", story.id("memory")), by="worker/eraser").refused(Reason.NOT_HIDDEN)
    found = story.state.stream(story.stream("memory"))
    assert found is not None
    assert isinstance(found.body, MemoryState)


@pytest.mark.parametrize(
    ("agent", "invoker", "content"),
    [("", "b", "c"), (" ", "b", "c"), ("a", "\t", "c"), ("a" * 4_097, "b", "c"), ("a", "b", "")],
)
def test_guarantee_10_a_blank_owner_or_content_is_rejected(agent: str, invoker: str, content: str) -> None:
    with pytest.raises(ValidationError):
        add_memory(content, agent=agent, invoker=invoker)


def test_guarantee_10_an_empty_update_is_rejected() -> None:
    with pytest.raises(ValidationError, match="to change"):
        update_memory(NEVER_MADE)


def test_guarantee_10_a_value_over_the_size_limit_is_rejected_without_a_trace() -> None:
    """The limit for a fact's value is 1 MiB."""
    story = given().when(add_memory("x" * (1 << 20))).refused(Reason.TOO_LARGE)
    story.when(add_memory("x" * 1_000_000)).then(MemoryAdded)
    assert (story.facts[0].version, story.facts[0].ordinal) == (0, 0)
