"""Control characters in users' text have no effect on an operator's terminal."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support import sample_commands
from tests.support.command_line import Run, bring
from tests.support.folder_contents import decided

pytestmark = pytest.mark.unit
HOSTILE = "a\x9b31m b\x7f c\u202e d\u2066 e\u200f f\x1b[2J g\u2028 h"
OBEYED = set("\x9b\x7f\u202e\u2066\u200f\x1b\u2028")


@pytest.mark.parametrize(
    "command",
    [
        ("log", "show"),
        ("log", "show", "--json"),
        ("audit", "show", "--tenant", "acme", "--agent", "bot", "--user", HOSTILE),
        ("audit", "replay", "--tenant", "acme", "--as-of", "2100-01-01"),
        ("audit", "replay", "--tenant", "acme", "--as-of", "2100-01-01", "--json"),
        ("people", "list", "--tenant", "acme"),
        ("people", "export", HOSTILE, "--tenant", "acme"),
        ("people", "export", HOSTILE, "--tenant", "acme", "--text"),
    ],
)
def test_no_command_prints_raw_control_characters(run: Run, data: Path, command: tuple[str, ...]) -> None:
    """C1 controls, DEL and bidirectional marks are escaped without changing the meaning of JSON output."""
    bring(data, sample_commands.add_memory(HOSTILE, invoker=HOSTILE))
    decided(run)
    said = run(*command)
    assert said.code == 0, said.err
    assert not OBEYED & set(said.out)
    assert "31m b" in said.out
    if "--json" in command:
        assert repr(HOSTILE)[1:-1] in str([json.loads(line) for line in said.out.splitlines()])
