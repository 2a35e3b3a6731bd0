"""`mnemolog audit show` by stream, id, owner or command, as text or JSON."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.command_line import Run, bring, facts
from tests.support.sample_commands import add_memory, add_message, delete_memory, update_memory

pytestmark = pytest.mark.unit


@pytest.fixture
def memory(run: Run, data: Path) -> str:
    """Store two facts of a memory, a message, and another tenant's data. Return the memory's id."""
    bring(data, add_memory("likes tea"))
    run("clients", "create", "--tenant", "acme")
    memory = facts(data)[0].headers["ce_subject"]
    bring(data, update_memory(memory, content="likes coffee"))
    bring(data, add_message("hello"))
    run("clients", "create", "--tenant", "acme")
    return memory


def test_audit_show_accepts_a_stream_name_or_id(run: Run, memory: str) -> None:
    said = run("audit", "show", memory)
    assert said.code == 0
    assert f"acme/memory/{memory}@0  memory-added  by client/sb (command command-0)" in said.out
    assert 'content: "likes tea" → "likes coffee"' in said.out
    assert run("audit", "show", f"acme/memory/{memory}") == said
    assert run("audit", "show", memory[:-1] + "x") == (1, "", "the log has no matching facts\n")


def test_the_tenant_option_restricts_an_id_lookup_to_that_tenant(run: Run, memory: str) -> None:
    run("clients", "create", "--tenant", "other")
    assert run("audit", "show", memory, "--tenant", "acme") == run("audit", "show", memory)
    for name in (memory, f"acme/memory/{memory}"):
        elsewhere = run("audit", "show", name, "--tenant", "other")
        assert elsewhere.code != 0
        assert not elsewhere.out


def test_json_output_has_one_entry_per_line(run: Run, memory: str) -> None:
    first, second = map(json.loads, run("audit", "show", memory, "--json").out.splitlines())
    assert (first["version"], second["version"]) == (0, 1)
    assert second["changes"] == [{"field": "content", "before": "likes tea", "after": "likes coffee"}]
    assert first["position"] == "0:0"


def test_an_owners_streams_and_a_single_message_can_be_shown(run: Run, data: Path, memory: str) -> None:
    said = run("audit", "show", "--tenant", "acme", "--agent", "bot", "--user", "ann")
    assert said.out.count("memory-") == 2
    assert said.out.count("message-added") == 1
    message = next(f.headers["ce_subject"] for f in facts(data) if f.headers["ce_subject"].startswith("message/"))
    assert "message-added" in run("audit", "show", message.removeprefix("message/")).out
    nobody = run("audit", "show", "--tenant", "acme", "--agent", "bot", "--user", "eve")
    assert nobody.code == 1


def test_a_commands_changes_are_shown_even_after_their_erasure(run: Run, data: Path, memory: str) -> None:
    out = run("audit", "show", "--command", "command-2").out
    assert 'content: "likes tea" → "likes coffee"' in out
    assert "memory-added" not in out
    bring(data, delete_memory(memory))
    run("clients", "create", "--tenant", "acme")
    gone = run("audit", "show", "--command", "command-2")
    assert gone.code == 0
    assert "erased-fact  erased" in gone.out
    assert "likes" not in gone.out


def test_show_needs_exactly_one_subject_and_an_existing_log(run: Run, data: Path, memory: str) -> None:
    assert run("audit", "show").code == 2
    assert run("audit", "show", memory, "--command", "x").code == 2
    assert run("audit", "show", "--tenant", "acme").code == 2
    elsewhere = data / "elsewhere"
    assert "there is no mnemolog.db" in run("audit", "show", memory, where=elsewhere).err
    assert not elsewhere.exists()
