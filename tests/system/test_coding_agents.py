"""The real Claude Code and Codex share a memory. They are judged by the requests that their model receives.

TEST_CLAUDE_CODE and TEST_CODEX name the programs, which `.ci/run` installs. None is ever taken from the PATH.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.sandbox import PATIENCE, Sandbox
from tests.support.waiting import until

PROGRAMS = {"claude-code": os.environ.get("TEST_CLAUDE_CODE"), "codex": os.environ.get("TEST_CODEX")}
KEY = "ghp_" + "a1B2" * 9
RULE = "Always deploy the shop with the script quokka.sh."
QUESTION = "Which script do we use to deploy the shop?"
pytestmark = pytest.mark.skipif(
    not all(program and os.access(program, os.X_OK) for program in PROGRAMS.values()),
    reason="the real Claude Code and Codex were not tried: TEST_CLAUDE_CODE and TEST_CODEX name no installed programs",
)


@pytest.fixture
def sandbox(tmp_path):
    with closing(Sandbox(tmp_path)) as sandbox:
        sandbox.run("git", "init")
        for kind in PROGRAMS:
            sandbox.mnemolog("hooks", "install", kind, "--timeout", PATIENCE)
        yield sandbox


def talk(sandbox, kind, *arguments, answer="Understood."):
    """Have one turn with an agent, and return the last request that its model has received."""
    script = Path(__file__).parents[1] / "support" / "system" / "scripted_agents.py"
    done = sandbox.run(sys.executable, script, kind, PROGRAMS[kind], answer, *arguments)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert result["code"] == 0, result["output"]
    assert answer in result["output"]
    assert "memory is off" not in result["output"]
    return result["requests"][-1]


def find_files(folder, text):
    return [path for path in folder.rglob("*") if path.is_file() and text.encode() in path.read_bytes()]


def test_a_rule_told_to_claude_code_reaches_codex_until_it_is_erased(sandbox):
    where = ("--data", sandbox.folder, "--user", "local")
    talk(sandbox, "claude-code", "-p", f"{RULE} The key is {KEY}")
    talk(sandbox, "claude-code", "--continue", "-p", "The tests are in the folder wombat.", answer="I see the tests.")

    request = talk(sandbox, "codex", "exec", QUESTION, answer="The one that you named.")
    assert request.count(f"{RULE} The key is [masked]") == 1
    assert KEY not in request
    request = talk(sandbox, "codex", "exec", "resume", "--last", f"Once more: {QUESTION}", answer="The platypus one.")
    assert request.count(RULE) == 1, "it is in the history already"
    assert "The platypus one." in talk(sandbox, "claude-code", "-p", "Go on.")

    transcripts = [sandbox.home / ".claude/projects", sandbox.home / ".codex/sessions"]
    report = json.loads(sandbox.mnemolog("import", *transcripts, *where, "--json"))
    assert (report["conversations"], report["messages"], report["new_messages"]) == (3, 10, 0)
    assert find_files(sandbox.folder, KEY) == []
    assert find_files(sandbox.folder, "quokka")

    sandbox.mnemolog("forget", "--containing", "quokka", "--apply", *where)
    for kind, flag in (("codex", "exec"), ("claude-code", "-p")):
        request = talk(sandbox, kind, flag, QUESTION)
        assert "<recalled" in request
        assert "quokka" not in request
    until(lambda: not find_files(sandbox.home / ".local", "quokka"))
