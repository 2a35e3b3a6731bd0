"""The feed of changes: complete in both directions, each tenant's own, and silent about what is being erased."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from mnemolog.domain.ports.audit import InvalidQuestion
from mnemolog.domain.ports.changes import ChangeFilter
from mnemolog.domain.values.rules import ERASE_LIMIT
from tests.support.audit.feeds import ACME, backwards, changes, forwards
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    add_message,
    append_events,
    create_session,
    create_space,
    delete_event,
    delete_space,
    erase,
    erase_owner,
    event,
    update_memory,
)

pytestmark = pytest.mark.unit


def texts(entries: list[Any]) -> list[Any]:
    """Return what the entries say was written."""
    return [change["after"] for one in entries for change in one["changes"] if change["field"] == "content"]


@pytest.mark.parametrize("partitions", [1, 4])
def test_pages_and_the_feed_deliver_each_change_once(partitions: int) -> None:
    """Backwards by time over all partitions; forwards from each cursor, wherever the connection was lost."""
    pipeline = Pipeline(partitions)
    for number in range(20):
        pipeline.say(add_memory(f"text {number}", invoker=f"person {number % 7}"))
        pipeline.say(add_memory("another tenant's"), tenant="other")
    feed = changes(pipeline)
    assert texts(backwards(feed)) == [f"text {number}" for number in reversed(range(20))]
    start = ".".join(["0"] * partitions)
    whole = forwards(feed, start)
    assert sorted(texts([entry for _, entry in whole])) == sorted(f"text {number}" for number in range(20))
    for lost, (cursor, _) in enumerate(whole):
        assert forwards(feed, cursor) == whole[lost + 1 :]


def test_an_entry_has_its_owner_and_the_previous_values() -> None:
    """Also where the change before stands in another stretch, if the log finds streams."""
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("likes tea"))
    pipeline.say(update_memory(memory, content="likes coffee"))
    (changed, added) = backwards(changes(pipeline))
    assert (changed["agentID"], changed["invokerID"], changed["what"]) == ("bot", "ann", "memory-updated")
    assert changed["changes"] == [{"field": "content", "before": "likes tea", "after": "likes coffee"}]
    assert added["actor"] == "client/sb"


def test_guarantee_7_the_feed_says_nothing_of_what_is_being_erased() -> None:
    """From the answer on, although the log still holds it: neither its text, nor whose it was, nor who wrote it."""
    pipeline = Pipeline()
    for number in range(ERASE_LIMIT + 1):  # more than one command takes
        pipeline.say(add_memory(f"secret {number}"))
    message = pipeline.say(add_message("secret word", invoker="eve"))
    space = pipeline.say(create_space("secret user"))
    session = pipeline.say(create_session(space, "secret user"))
    pipeline.say(append_events(space, session, event("secret event"), user="secret user"))
    kept = pipeline.say(add_memory("kept", invoker="bob"))
    feed = changes(pipeline)
    start = "0"
    assert str(backwards(feed, limit=100)).count("secret") > ERASE_LIMIT
    pipeline.say(delete_event(space, session, 0, user="secret user"))
    pipeline.say(erase("message", message), delete_space(space, "secret user"), erase_owner())
    feed = changes(pipeline)
    for told in (backwards(feed, limit=100), [entry for _, entry in forwards(feed, start)]):
        assert texts(told) == ["kept"]
        assert "secret" not in str(told)
        assert {one["invokerID"] for one in told} == {None, "bob"}
        assert {one["stream"] for one in told if one["what"] == "memory-added"} == {f"acme/memory/{kept}"}
    assert backwards(feed, ChangeFilter("acme", text="secret")) == []


def test_changes_are_filtered_by_kind_and_text() -> None:
    """In any case, in texts and names."""
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("Lives in Hamburg"), add_memory("Likes tea", invoker="bob"))
    pipeline.say(update_memory(memory, content="Likes rum"))
    feed = changes(pipeline)
    assert texts(backwards(feed, ChangeFilter("acme", text="HAMBURG"))) == ["Lives in Hamburg"]
    assert len(backwards(feed, ChangeFilter("acme", text="bob"))) == 2
    assert texts(backwards(feed, ChangeFilter("acme", frozenset({"memory-updated"})))) == ["Likes rum"]


def test_a_filtered_feed_still_delivers_erasures() -> None:
    """So that he can drop what he was told before."""
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("Lives in Hamburg"))
    start = str(len(pipeline.facts()))
    pipeline.say(add_memory("Likes tea"), erase("memory", memory))
    told = [entry for _, entry in forwards(changes(pipeline), start, ChangeFilter("acme", text="Hamburg"))]
    assert [(one["what"], one["stream"]) for one in told] == [("erased", f"acme/memory/{memory}")]


@pytest.mark.parametrize("cursor", ["", "x", "1.2", "-1", "9" * 30])
def test_an_invalid_cursor_is_rejected(cursor: str) -> None:
    """And one of a longer log."""
    feed = changes(Pipeline())
    with pytest.raises(InvalidQuestion):
        asyncio.run(feed.page(ACME, cursor, 10))
    with pytest.raises(InvalidQuestion):
        forwards(feed, "7")
