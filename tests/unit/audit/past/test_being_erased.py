"""Guarantee 7 for audits: once an erasure is acknowledged, no query about the past returns the data.

No background eraser runs here, so the hidden data stays in the log until a test erases a range itself.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from mnemolog.audit.transfer.export import ExportManifest, export
from mnemolog.domain.values.times import to_text
from tests.support.audit.routes import got, served
from tests.support.given import NOON
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    add_message,
    append_events,
    create_session,
    create_space,
    erase,
    erase_owner,
    erase_range,
    event,
    update_memory,
)

pytestmark = pytest.mark.unit
LIMIT = 50
SECRET = "her diagnosis"


@pytest.fixture(autouse=True)
def _small_limit(monkeypatch):
    monkeypatch.setattr("mnemolog.domain.erasure.ranges.ERASE_LIMIT", LIMIT)


def owner(line: Pipeline) -> dict[str, str]:
    """Erase all of a user's data with one agent."""
    first = line.say(add_memory(f"{SECRET} 0"))
    for n in range(20):
        line.say(add_memory(f"{SECRET} {n}"))
    line.say(update_memory(first, content=f"{SECRET} again"), add_message(SECRET, group=f"about {SECRET}"))
    line.say(erase_owner())
    return {"agent": "bot", "user": "ann"}


def memory(line: Pipeline) -> dict[str, str]:
    """Erase a memory whose facts are too many for a single erase command."""
    identifier = line.say(add_memory(SECRET))
    for n in range(LIMIT + 1):
        line.say(update_memory(identifier, content=f"{SECRET} {n}"))
    line.say(erase("memory", identifier))
    return {"stream": identifier}


def session(line: Pipeline) -> dict[str, str]:
    """Erase a long session, but not its space."""
    space = line.say(create_space())
    identifier = line.say(create_session(space, description=SECRET))
    for _ in range(6):
        line.say(append_events(space, identifier, *[event(SECRET)] * (LIMIT // 5)))
    line.say(erase("session", identifier))
    return {"stream": identifier}


def space(line: Pipeline) -> dict[str, str]:
    """Erase a space, leaving its sessions to the background eraser."""
    identifier = line.say(create_space(description=SECRET))
    opened = line.say(create_session(identifier, description=SECRET))
    line.say(append_events(identifier, opened, event(SECRET)))
    line.say(erase("space", identifier))
    return {"stream": opened}


@pytest.mark.parametrize("erased", [owner, memory, session, space])
@pytest.mark.parametrize("ranges", [0, 1])
def test_guarantee_7_audits_hide_data_that_is_being_erased(erased: Any, ranges: int) -> None:
    """Every route is checked twice: before the eraser starts, and after it has erased the first facts."""
    line = Pipeline()
    kept = line.say(add_memory("likes tea", invoker="bob"))
    asked = erased(line)
    for _ in range(ranges):
        (waiting,) = line.sequencings[0].state.erasing
        kind, identifier = waiting.split("/")[-2:]
        line.say(erase_range("contents" if kind == "space" else kind, identifier, limit=5))  # type: ignore[arg-type]
    server = served(line)
    answers = [got(server, "history", **asked), *(got(server, "history", command=f"command-{n}") for n in (2, 3, 4))]
    for ticks in (3, 10, 9_000):
        moment = to_text(NOON + ticks * 1_000)
        answers += [got(server, "state", **asked, as_of=moment), got(server, "state", as_of=moment)]
        past = {"agent": "bot", "user": "ann", "query": SECRET, "threshold": 0.0, "as_of": moment}
        answers.append(server.sap("POST", "/audit/search", json=past).json())
        assert kept in [row.get("id") for row in answers[-2]["rows"]]
    for answer in answers:
        assert SECRET not in str(answer)
    assert any("erased" in entry for entry in answers[0]["entries"]), "that there was something is told"
    assert answers[4]["erased"], "and who erased it"


@pytest.mark.parametrize("erased", [owner, memory, session, space])
def test_guarantee_7_a_filtered_export_omits_data_that_is_being_erased(erased: Any, tmp_path: Path) -> None:
    line = Pipeline()
    line.say(add_memory("likes tea", invoker="bob"))
    erased(line)
    asyncio.run(export(line.log, 1, tmp_path, ExportManifest("now", {"tenant": "acme"})))
    text = (tmp_path / "facts.jsonl").read_text()
    assert "likes tea" in text
    assert SECRET not in text
