"""Check that a replay matches the reads at that time, minus later erasures, and agrees with the CLI."""

from __future__ import annotations

import io
import json
from collections import defaultdict
from collections.abc import Iterator
from contextlib import redirect_stdout
from dataclasses import replace
from typing import NamedTuple

from mnemolog.cli.main import main
from mnemolog.domain.chat.bookkeeping import is_note
from mnemolog.domain.chat.renaming import is_renaming
from mnemolog.domain.values.times import to_text
from mnemolog.process import clock


class Snapshot(NamedTuple):
    """The results of a user's reads at one point in time, keyed by list name and then by item id."""

    user: str
    time: str
    lists: dict[str, dict[str, object]]


class Replays:
    """The snapshots of one story, keyed by the label of the preceding step."""

    def __init__(self) -> None:
        self._snapshots: dict[str, Snapshot] = {}

    def record(self, story) -> None:
        if story.rows[story.label] == "restore backup" and story.backup:  # History after the backup is lost.
            self._snapshots = {label: taken for label, taken in self._snapshots.items() if label <= story.backup[0]}
        self._snapshots[story.label] = _take_snapshot(story)

    def judge(self, story, *, is_thorough: bool) -> list[str]:
        """Replay the second-to-last step. If `is_thorough`, replay all steps, and compare one of them with the CLI."""
        snapshots = [snapshot for snapshot in self._snapshots.values() if snapshot.user == story.user]
        faults = set(_compare_with_reads(story, snapshots if is_thorough else snapshots[-2:-1], snapshots[-1]))
        if is_thorough:
            faults.update(_compare_by_name(story, snapshots[len(snapshots) // 2 - 1]))
            faults.update(_compare_with_command(story, snapshots[len(snapshots) // 2 - 1]))
        return sorted(faults)


def _take_snapshot(story) -> Snapshot:
    me = story.me
    lists = {"memories": me.list(agent=story.agent), "retired": me.list(agent=story.agent, retired=True)}
    for chat in me.conversations(agent=story.agent):
        lists[f"chat {chat.name}"] = story.chat(chat.name).messages(withdrawn=True)
    by_id = {name: {item.id: item for item in items} for name, items in lists.items()}

    for session in me.sessions():
        events = me.session(session.name).events()
        by_id[f"session {session.name}"] = {f"{session.id}/{event.sequence}": event for event in events}
    return Snapshot(story.user, to_text(clock.now()), by_id)


def _compare_with_reads(story, snapshots: list[Snapshot], present: Snapshot) -> Iterator[str]:
    stored_ids = {identifier for items in present.lists.values() for identifier in items}
    # Queries omit a withdrawn event, although it is still stored.
    if {"withdraw event", "withdraw by condition"} & {*story.rows.values()}:
        events = story.memory.replay(user=story.user).events
        stored_ids |= {f"{event.session_id}/{event.sequence}" for event in events if event.withdrawn}
    # An agent's erasure records can only be located while some stored data still refers to that agent.
    has_agent = any(items for name, items in present.lists.items() if not name.startswith("session"))

    for snapshot in snapshots:
        replay = story.memory.replay(user=snapshot.user, as_of=None if snapshot is present else snapshot.time)
        replayed_lists = _group_items(story, replay)
        erased_ids = {item.id for item in replay.erased}
        if erased_ids & stored_ids:
            yield "lists a stored item as erased"

        for name in snapshot.lists.keys() | replayed_lists.keys():
            items = snapshot.lists.get(name, {})
            if replayed_lists[name] != [item for identifier, item in items.items() if identifier in stored_ids]:
                yield f"replays {name} differently"
            if (has_agent or name.startswith("session")) and items.keys() - stored_ids - erased_ids:
                yield f"does not list what was erased from {name}"


def _compare_by_name(story, snapshot: Snapshot) -> Iterator[str]:
    """Yield a fault if the replay of one session or conversation differs from that part of the user's replay."""
    whole = _group_items(story, story.memory.replay(user=snapshot.user, as_of=snapshot.time))
    label = next(reversed(whole))
    kind, _, name = label.partition(" ")
    if name:
        argument = "session" if kind == "session" else "conversation"
        part = _group_items(story, story.memory.replay(user=snapshot.user, as_of=snapshot.time, **{argument: name}))
        if part != {"memories": [], "retired": [], label: whole[label]}:
            yield f"replays {label} differently by name"


def _compare_with_command(story, snapshot: Snapshot) -> Iterator[str]:
    """Yield an error if `audit replay` and the client's `replay` return different items."""
    user, time, _ = snapshot
    replay = story.memory.replay(user=user, as_of=time)
    items = [*replay.memories, *replay.retired, *replay.messages]
    with redirect_stdout(io.StringIO()) as output:
        main(["audit", "replay", "--tenant", "local", "--user", user, "--as-of", time, "--json", *story.store.where])

    rows = defaultdict(list)
    for row in map(json.loads, output.getvalue().splitlines()):
        if row["kind"] != "message" or not (is_note(row) or is_renaming(row)):
            rows[row["kind"]].append(row)

    if {row["id"] for row in rows["memory"] + rows["message"]} != {item.id for item in items}:
        yield "replays other memories or messages than the command"
    if sorted(str(row["body"]) for row in rows["event"]) != sorted(str(event.body) for event in replay.events):
        yield "replays other events than the command"

    erased = [row["subject"] for row in rows["erased"] if "/" in row["subject"] or "/memory/" in row["stream"]]
    if {subject.rpartition("/")[2] for subject in erased} != {item.id.rpartition("/")[2] for item in replay.erased}:
        yield "lists other erased items than the command"


def _group_items(story, replay) -> defaultdict[str, list]:
    memories, retired, messages = (
        [item for item in items if item.agent != story.bystanders.agent]
        for items in (replay.memories, replay.retired, replay.messages)
    )
    lists = defaultdict(list, memories=memories, retired=retired)
    for message in messages:
        # Only a replay shows the system messages of a published turn.
        metadata = {name: value for name, value in message.metadata.items() if name != "mnemolog.system"}
        lists[f"chat {message.conversation}"].append(replace(message, metadata=metadata))
    for event in replay.events:
        lists[f"session {event.session}"] += [] if event.withdrawn else [event]
    return lists
