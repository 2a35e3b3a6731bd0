"""The real Claude Code and Codex find the installed hooks, and ephemeral runs store nothing.

TEST_CLAUDE_CODE and TEST_CODEX name the programs, which `.ci/programs` installs. None is ever taken from the PATH.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.support.sandbox import TIMEOUT, Sandbox

PROGRAMS = {"claude-code": os.environ.get("TEST_CLAUDE_CODE"), "codex": os.environ.get("TEST_CODEX")}
POWERSHELL = os.environ.get("TEST_POWERSHELL") or shutil.which("pwsh")
pytestmark = pytest.mark.skipif(
    not all(program and os.access(program, os.X_OK) for program in PROGRAMS.values()),
    reason="the real Claude Code and Codex were not tried: TEST_CLAUDE_CODE and TEST_CODEX name no installed programs",
)


@pytest.fixture
def sandbox(tmp_path):
    with closing(Sandbox(tmp_path / "Ann's place")) as sandbox:
        commit = "git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m a"
        sandbox.run("sh", "-c", f"git init -q && {commit} && git worktree add -q ../tree").check_returncode()
        yield sandbox


def talk(sandbox, kind, *arguments, **options):
    """Run one turn of an agent, and return the last request that its model received."""
    script = Path(__file__).parents[2] / "support" / "system" / "scripted_agents.py"
    done = sandbox.run(sys.executable, script, kind, PROGRAMS[kind], "Understood.", *arguments, **options)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert result["code"] == 0, result["output"]
    return result["requests"][-1]


def list_prompts(folder):
    """Return each stored prompt with its agent."""
    with Memory(folder, model="hashing") as memory:
        return {
            message.text: conversation.agent
            for conversation in memory.conversations(user="local")
            for message in memory.conversation(conversation.name, user="local", agent=conversation.agent).messages()
            if message.role == "user"
        }


def test_a_projects_hooks_run_in_its_packages_and_work_trees(sandbox):
    folders = [sandbox.project / "packages" / "cart", sandbox.root / "tree" / "src"]
    for folder in folders:
        folder.mkdir(parents=True)
    sandbox.mnemolog("hooks", "install", "claude-code", "--project", "--timeout", TIMEOUT, cwd=folders[1])
    for folder in folders:
        talk(sandbox, "claude-code", "-p", f"Tidy {folder.name}.", cwd=folder)
    agent = sandbox.mnemolog("hooks", "agent").strip()
    assert list_prompts(sandbox.folder) == {"Tidy cart.": agent, "Tidy src.": agent}

    imported = sandbox.root / "imported"
    sandbox.mnemolog("import", sandbox.home / ".claude/projects", "--user", "local", "--data", imported)
    assert list_prompts(imported) == {"Tidy cart.": agent, "Tidy src.": agent}


@pytest.mark.parametrize(
    ("kind", "command", "unkept"), [("claude-code", "-p", "--no-session-persistence"), ("codex", "exec", "--ephemeral")]
)
def test_a_disabled_or_ephemeral_run_is_not_stored(sandbox, kind, command, unkept):
    sandbox.mnemolog("hooks", "install", kind, "--timeout", TIMEOUT)
    sandbox.mnemolog("add", "Answer in Welsh.", "--pinned", "--data", sandbox.folder)
    assert "Welsh" in talk(sandbox, kind, command, unkept, "This run is not kept.")
    assert "Welsh" not in talk(sandbox, kind, command, "This run is off.", MNEMOLOG_HOOKS="off")
    talk(sandbox, kind, command, "This run is kept.")
    assert list(list_prompts(sandbox.folder)) == ["This run is kept."]


@pytest.mark.skipif(not POWERSHELL, reason="PowerShell was not tried: there is no pwsh, and TEST_POWERSHELL names none")
def test_claude_code_runs_the_hooks_in_powershell(sandbox):
    sandbox.environment["PATH"] += f":{Path(POWERSHELL).parent}"
    install = ["hooks", "install", "claude-code", "--shell", "powershell", "--timeout", TIMEOUT]
    assert "  & '" in sandbox.run(sandbox.root / "bin/mnemolog", *install).stdout
    talk(sandbox, "claude-code", "-p", "Grüße aus 東京.")
    assert list(list_prompts(sandbox.folder)) == ["Grüße aus 東京."]
