"""A stream's history shows what changed, who changed it and when, and marks erased facts."""

from __future__ import annotations

import asyncio

import pytest

from mnemolog.audit.past.history import Change, history, lines
from mnemolog.audit.past.writes import find_owned_streams
from mnemolog.domain.ports.audit import AuditQuestion
from mnemolog.domain.values.records import FactRecord
from mnemolog.workers.retention import eraser
from tests.support.audit.routes import audits_of
from tests.support.given import NOON, TICK, Story, given
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    add_message,
    append_events,
    change,
    create_client,
    create_key,
    create_session,
    create_space,
    delete_event,
    delete_memory,
    erase_range,
    revoke_client,
    update_events,
    update_memory,
)

pytestmark = pytest.mark.unit


def compacted(story: Story) -> list[FactRecord]:
    """Return the log records that survive compaction."""
    gone = {(fact.stream, took.version) for fact, _ in story.log for took in getattr(fact.payload, "took", ())}
    return [record for fact, record in story.log if (fact.stream, fact.version) not in gone]


def test_an_update_is_shown_as_a_diff() -> None:
    story = given(add_memory("likes tea", metadata={"a": 1, "b": {"c": 2}}))
    memory = story.id("memory")
    story.when(update_memory(memory, content="likes coffee", metadata={"a": 1, "b": {"c": 3}}), by="client/other")
    first, second = history([record for _, record in story.log])
    assert first.what == "memory-added"
    assert Change("content", None, "likes tea", new=True) in first.changes
    assert second.changes == (
        Change("content", "likes tea", "likes coffee", new=False),
        Change("metadata.b.c", 2, 3, new=False),
    )
    assert (second.time, second.actor, second.position) == (NOON + 2 * TICK, "client/other", "0:1")


def test_a_key_dropped_by_replacing_the_metadata_is_shown_as_removed() -> None:
    story = given(add_memory(metadata={"a": 1, "b": 2}))
    story.when(update_memory(story.id("memory"), metadata={"a": 1}))
    entry = history([record for _, record in story.log])[1]
    assert entry.changes == (Change("metadata.b", 2, None, new=False, gone=True),)


def test_each_event_of_a_session_is_diffed_against_its_own_history() -> None:
    story = given(create_space(), lambda s: create_session(s.id("space")))
    space, session = story.id("space"), story.id("session")
    story.when(append_events(space, session)).when(append_events(space, session))
    story.when(update_events(space, session, change(1, "bye"))).when(delete_event(space, session, 0))
    entries = history([r for f, r in story.log if f.stream == story.stream("session")])
    assert [(e.what, e.subject) for e in entries[-2:]] == [("event-updated", "event/1"), ("event-deleted", "event/0")]
    assert Change("body.content", "hi", "bye", new=False) in entries[-2].changes


def test_an_erased_fact_shows_who_erased_it_and_when() -> None:
    story = given(add_memory("a secret"))
    memory = story.id("memory")
    story.when(delete_memory(memory), by="client/eraser")
    gone, erased = history(compacted(story))
    assert (gone.version, gone.what, gone.time, gone.command) == (0, "erased-fact", NOON + TICK, "command-1")
    assert gone.erased is not None
    assert (gone.erased.actor, gone.erased.command) == ("client/eraser", "command-2")
    assert (erased.what, erased.took) == ("erased", 1)
    text = "\n".join(line for entry in (gone, erased) for line in lines(entry))
    assert "erased 2026-11-18T12:00:00.002000Z by client/eraser (command command-2)" in text
    assert "secret" not in text


def test_an_erased_event_keeps_its_place_in_the_history() -> None:
    story = given(create_space(), lambda s: create_session(s.id("space")))
    space, session = story.id("space"), story.id("session")
    story.when(append_events(space, session)).when(append_events(space, session))
    story.when(delete_event(space, session, 0)).when(erase_range("session", session, "event/0"))
    entries = history([r for r in compacted(story) if r.headers["stream"] == story.stream("session")])
    told = [(e.version, e.what, e.subject) for e in entries]
    assert told == [
        (0, "session-created", session),
        (1, "erased-fact", "event/0"),
        (2, "event-appended", "event/1"),
        (3, "erased-fact", "event/0"),
        (4, "erased", "event/0"),
    ]


def test_each_credential_is_diffed_only_against_its_own_history() -> None:
    """A tenant's credentials share one stream. Hashes of secrets are never shown."""
    story = given(create_client("a"), create_client("b", admin=False), revoke_client("a"), create_client("a"))
    entries = history([record for _, record in story.log])
    assert [c.field for c in entries[1].changes] == ["client", "admin"]
    assert all("sha256" not in c.field for entry in entries for c in entry.changes)
    story = given(create_key("a", "agent/x"), create_key("b", "agent/x"))
    entries = history([record for _, record in story.log])
    assert [c.field for c in entries[1].changes] == ["key", "public_key", "actor"]


def test_an_owners_history_excludes_other_owners_streams() -> None:
    """A fully erased stream has no known owner, so it is counted but not listed."""
    line = Pipeline()
    gone = line.say(add_memory("mine"), add_message("mine too"), add_memory("not mine", invoker="bob"), add_memory("x"))
    line.say(delete_memory(gone))
    while proposals := eraser.proposals(line.sequencings[0].state, bytes):
        asyncio.run(line.log.append(0, proposals))
        asyncio.run(line.sequencings[0].step())

    answer = asyncio.run(audits_of(line).history(AuditQuestion("acme", agent="bot", invoker="ann")))
    assert [entry["what"] for entry in answer["entries"]] == ["memory-added", "message-added"]
    assert answer["unknownStreams"] == 1
    assert len(asyncio.run(find_owned_streams(line.log, 1, ("acme", "bot", "ann")))) == 2


def test_a_change_to_a_long_text_shows_only_the_part_that_differs() -> None:
    long = "word " * 100
    story = given(add_memory(long + "tea" + long))
    story.when(update_memory(story.id("memory"), content=long + "milk" + long))
    _, line = lines(history([record for _, record in story.log])[1])
    assert "tea" in line
    assert "milk" in line
    assert len(line) < 160
