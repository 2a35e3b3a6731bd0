"""The change feed is complete in both directions, is limited to one tenant, and hides erased data."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from mnemolog.domain.ports.audit import InvalidQuestion
from mnemolog.domain.ports.changes import ChangeFilter
from mnemolog.domain.values.rules import ERASE_LIMIT
from tests.support.audit.feeds import ACME, open_feed, read_backwards, read_forwards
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


def list_texts(entries: list[Any]) -> list[Any]:
    return [change["after"] for entry in entries for change in entry["changes"] if change["field"] == "content"]


@pytest.mark.parametrize("partitions", [1, 4])
def test_pages_and_the_feed_deliver_each_change_once(partitions: int) -> None:
    pipeline = Pipeline(partitions)
    for number in range(20):
        pipeline.say(add_memory(f"text {number}", invoker=f"person {number % 7}"))
        pipeline.say(add_memory("another tenant's"), tenant="other")
    feed = open_feed(pipeline)
    assert list_texts(read_backwards(feed)) == [f"text {number}" for number in reversed(range(20))]
    start = ".".join(["0"] * partitions)
    all_changes = read_forwards(feed, start)
    assert sorted(list_texts([entry for _, entry in all_changes])) == sorted(f"text {number}" for number in range(20))
    for index, (cursor, _) in enumerate(all_changes):
        assert read_forwards(feed, cursor) == all_changes[index + 1 :]


def test_a_change_feed_entry_includes_its_owner_and_previous_values() -> None:
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("likes tea"))
    pipeline.say(update_memory(memory, content="likes coffee"))
    (changed, added) = read_backwards(open_feed(pipeline))
    assert (changed["agentID"], changed["invokerID"], changed["what"]) == ("bot", "ann", "memory-updated")
    assert changed["changes"] == [{"field": "content", "before": "likes tea", "after": "likes coffee"}]
    assert added["actor"] == "client/sb"


def test_guarantee_7_the_feed_hides_data_that_is_being_erased() -> None:
    """Texts, owners and writers are hidden as soon as the erasure is accepted, before the log is compacted."""
    pipeline = Pipeline()
    for number in range(ERASE_LIMIT + 1):  # more than one command can erase
        pipeline.say(add_memory(f"secret {number}"))
    message = pipeline.say(add_message("secret word", invoker="eve"))
    space = pipeline.say(create_space("secret user"))
    session = pipeline.say(create_session(space, "secret user"))
    pipeline.say(append_events(space, session, event("secret event"), user="secret user"))
    kept = pipeline.say(add_memory("kept", invoker="bob"))
    feed = open_feed(pipeline)
    start = "0"
    assert str(read_backwards(feed, limit=100)).count("secret") > ERASE_LIMIT
    pipeline.say(delete_event(space, session, 0, user="secret user"))
    pipeline.say(erase("message", message), delete_space(space, "secret user"), erase_owner())
    feed = open_feed(pipeline)
    for entries in (read_backwards(feed, limit=100), [entry for _, entry in read_forwards(feed, start)]):
        assert list_texts(entries) == ["kept"]
        assert "secret" not in str(entries)
        assert {entry["invokerID"] for entry in entries} == {None, "bob"}
        assert {entry["stream"] for entry in entries if entry["what"] == "memory-added"} == {f"acme/memory/{kept}"}
    assert read_backwards(feed, ChangeFilter("acme", text="secret")) == []


def test_changes_are_filtered_by_kind_and_text() -> None:
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("Lives in Hamburg"), add_memory("Likes tea", invoker="bob"))
    pipeline.say(update_memory(memory, content="Likes rum"))
    feed = open_feed(pipeline)
    assert list_texts(read_backwards(feed, ChangeFilter("acme", text="HAMBURG"))) == ["Lives in Hamburg"]
    assert len(read_backwards(feed, ChangeFilter("acme", text="bob"))) == 2
    assert list_texts(read_backwards(feed, ChangeFilter("acme", frozenset({"memory-updated"})))) == ["Likes rum"]


def test_a_filtered_feed_still_delivers_erasures() -> None:
    """A feed consumer needs the erasures in order to delete its own copies."""
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("Lives in Hamburg"))
    *_, (start, _) = read_forwards(open_feed(pipeline), "start")
    pipeline.say(add_memory("Likes tea"), erase("memory", memory))
    entries = [entry for _, entry in read_forwards(open_feed(pipeline), start, ChangeFilter("acme", text="Hamburg"))]
    assert [(entry["what"], entry["stream"]) for entry in entries] == [("erased", f"acme/memory/{memory}")]


@pytest.mark.parametrize("cursor", ["", "x", "1.2", "-1", "9" * 30])
def test_an_invalid_cursor_is_rejected(cursor: str) -> None:
    """A cursor beyond the end of the log is also invalid."""
    feed = open_feed(Pipeline())
    with pytest.raises(InvalidQuestion):
        asyncio.run(feed.page(ACME, cursor, 10))
    with pytest.raises(InvalidQuestion):
        read_forwards(feed, "7")
