"""`mnemolog audit replay`, as text or JSON Lines, as of a time or a position."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.support.command_line import Run, bring, facts
from tests.support.sample_commands import add_memory, add_message, delete_memory, update_memory

pytestmark = pytest.mark.unit


def test_replay_shows_a_memory_as_of_a_past_position(run: Run, data: Path) -> None:
    bring(data, add_memory("likes tea"))
    run("clients", "create", "--tenant", "acme")
    memory = facts(data)[0].headers["ce_subject"]
    bring(data, update_memory(memory, content="likes coffee"))
    run("clients", "create", "--tenant", "acme")
    assert '"content":"likes tea"' in run("audit", "replay", memory, "--as-of", "0:0").out
    now = json.loads(run("audit", "replay", memory, "--as-of", "2100-01-01", "--json").out)
    assert (now["kind"], now["content"]) == ("memory", "likes coffee")
    tenant = run("audit", "replay", "--tenant", "acme", "--as-of", "0:1", "--json").out.splitlines()
    assert [json.loads(line)["kind"] for line in tenant] == ["memory", "client"]
    assert "sha256" not in tenant[1]
    bring(data, delete_memory(memory))
    run("clients", "create", "--tenant", "acme")
    said = run("audit", "replay", "--tenant", "acme", "--agent", "bot", "--user", "ann", "--as-of", "0:1").out
    assert said.startswith("erased ")
    assert "likes" not in said
    nothing = run("audit", "replay", memory, "--as-of", "1999-01-01")
    assert (nothing.code, nothing.out) == (1, "no data existed at that time\n")


def test_a_user_is_audited_with_all_agents_unless_one_is_named(run: Run, data: Path, tmp_path: Path) -> None:
    bring(data, add_memory("oolong", invoker="cal", agent="shop"))
    bring(data, add_message("invoice", invoker="cal", agent="billing"))
    bring(data, add_memory("Sundays", invoker="dan", agent="shop"))
    run("clients", "create", "--tenant", "acme")

    for agent, expected in [((), ["oolong", "invoice"]), (("--agent", "shop"), ["oolong"])]:
        folder = tmp_path / expected[-1]
        assert run("audit", "export", str(folder), "--user", "cal", *agent).code == 0
        for text in (
            run("audit", "replay", "--user", "cal", *agent, "--as-of", "2100-01-01").out,
            run("audit", "show", "--user", "cal", *agent).out,
            (folder / "facts.jsonl").read_text(),
        ):
            assert re.findall("oolong|invoice|Sundays", text) == expected

    assert run("audit", "export", str(tmp_path / "nobody"), "--user", "eve").out.startswith("0 facts")
    usage = run("audit", "usage").out
    assert "user cal" in usage
    assert "user eve" not in usage


def test_replay_requires_a_valid_time_and_exactly_one_subject(run: Run, data: Path) -> None:
    bring(data, add_memory())
    assert "must be a time such as" in run("audit", "replay", "x", "--as-of", "whenever").err
    assert run("audit", "replay", "--agent", "planner", "--as-of", "0:0").code == 2
    assert run("audit", "replay", "--agent", "bot", "--tenant", "acme", "--as-of", "0:0").code == 2
    assert "must not be empty" in run("audit", "replay", "--tenant", "acme", "--user", "", "--as-of", "0:0").err
    assert "--agent requires --user" in run("audit", "replay", "--agent", "bot", "--as-of", "0:0").err
    assert "cannot be combined with --user" in run("audit", "replay", "x", "--user", "ann", "--as-of", "0:0").err


@pytest.mark.parametrize("command", [("replay", "--as-of", "2100-01-01"), ("show",)], ids=["replay", "show"])
def test_an_item_is_found_only_in_its_own_tenant(run, data, command):
    bring(data, add_memory("oolong"))
    run("clients", "create", "--tenant", "other")
    headers = facts(data)[0].headers

    for item in (headers["ce_subject"], headers["stream"]):
        assert "oolong" in run("audit", *command, item, "--tenant", "acme").out
        foreign = run("audit", *command, item, "--tenant", "other")
        assert foreign.code != 0
        assert "oolong" not in foreign.out
