"""Who looked: an operator's commands that show contents stand in the usage log, for the tenant's auditor."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.command_line import Run, begin

pytestmark = pytest.mark.unit


def looks(run: Run) -> list[dict[str, Any]]:
    """Return what the usage log says of operators."""
    said = run("audit", "usage", "--tenant", "acme", "--json").out
    return [one for one in map(json.loads, said.splitlines()) if one["actor"] == "operator/cli"]


@pytest.mark.parametrize(
    "command",
    [
        ("log", "show"),
        ("audit", "show", "acme/access"),
        ("audit", "replay", "--tenant", "acme", "--as-of", "2999-01-01"),
        ("audit", "export", "FOLDER"),
        ("backup", "FOLDER"),
    ],
)
def test_an_operator_s_look_is_recorded(command: tuple[str, ...], run: Run, data: Path, tmp_path: Path) -> None:
    """Of the tenant whose contents were shown, and of no other; a command that shows none leaves none."""
    begin(data)
    for tenant in ("acme", "bolt"):
        run("clients", "create", "--tenant", tenant)
    run("tokens", "list")
    assert looks(run) == []
    code, _, error = run(*(str(tmp_path / "copy") if part == "FOLDER" else part for part in command))
    assert (code, "usage log" in error) == (0, False), error
    (look,) = looks(run)
    assert (look["tenant"], look["action"], look["calls"]) == ("acme", "audit", 1)
