"""`mnemolog hooks install` changes only its own entries in a coding agent's settings."""

from __future__ import annotations

import json
import os
import shutil

import pytest

from mnemolog.hooks.installation import uninstall_hooks
from mnemolog.hooks.shells import SHELLS, join_words, read_arguments
from tests.support.sandbox import MNEMOLOG, Sandbox, prompt

pytestmark = pytest.mark.unit

EVENTS = ["SessionStart", "UserPromptSubmit", "Stop", "SubagentStart"]
THEIRS = {"type": "command", "command": "mnemolog-extras hook && say 'fertig ✓'"}


POWERSHELL = os.environ.get("TEST_POWERSHELL") or shutil.which("pwsh")


@pytest.fixture
def sandbox(tmp_path):
    return Sandbox(tmp_path / "it's a $place")


def test_other_settings_are_kept_and_restored_byte_for_byte(sandbox):
    original = json.dumps({"model": "x", "hooks": {"Stop": [{"hooks": [THEIRS]}]}}, indent=4, ensure_ascii=False) + "\n"
    target, path = sandbox.home / "dotfiles.json", sandbox.home / ".claude/settings.json"
    target.write_text(original, "utf-8")
    target.chmod(0o640)
    path.parent.mkdir()
    path.symlink_to(target)

    sandbox.mnemolog("hooks", "install", "claude-code", "--data", "elsewhere")
    output = sandbox.mnemolog("hooks", "install", "claude-code")
    hooks = json.loads(target.read_bytes())["hooks"]
    assert [len(hooks[event]) for event in EVENTS] == [1, 1, 2, 1]
    assert hooks["Stop"][0] == {"hooks": [THEIRS]}
    (ours,) = hooks["Stop"][1]["hooks"]
    words = sandbox.run("sh", "-c", f"printf '%s\\n' {ours['command']}").stdout.splitlines()
    assert words == [MNEMOLOG, "hook", "--data", str(sandbox.folder)]
    assert ours["timeout"] == 10
    assert str(path) in output
    assert ours["command"] in output

    sandbox.mnemolog("hooks", "uninstall", "claude-code")
    assert target.read_text("utf-8") == original
    assert (path.is_symlink(), target.stat().st_mode & 0o777) == (True, 0o640)


def test_project_hooks_are_installed_at_the_project_root(sandbox):
    (sandbox.project / "src").mkdir()
    output = sandbox.mnemolog("hooks", "install", "codex", "--project", cwd=sandbox.project / "src")
    assert list(json.loads((sandbox.project / ".codex/hooks.json").read_bytes())["hooks"]) == EVENTS
    assert "/hooks" in output
    assert not (sandbox.home / ".codex").exists()


def add_work_tree(sandbox):
    commit = "git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m a"
    sandbox.run("sh", "-c", f"git init -q && {commit} && git worktree add -q ../tree").check_returncode()
    return sandbox.root / "tree"


def list_commands(path):
    events = json.loads(path.read_bytes()).get("hooks", {})
    return [hook["command"] for groups in events.values() for group in groups for hook in group["hooks"]]


def test_a_repository_in_the_home_folder_is_not_used_as_the_project_root(sandbox):
    folders = [sandbox.home / name for name in (".git", "notes", "taxes")]
    for folder in folders:
        folder.mkdir()
    sandbox.mnemolog("hooks", "install", "codex", "--project", cwd=folders[1])
    assert len(list_commands(folders[1] / ".codex/hooks.json")) == len(EVENTS)
    assert sandbox.mnemolog("hooks", "agent", cwd=folders[2]).startswith("project:taxes-")
    done = sandbox.run(MNEMOLOG, "hooks", "install", "codex", "--project", cwd=sandbox.home)
    assert (done.returncode, "leave out --project" in done.stderr) == (1, True)
    assert not (sandbox.home / ".codex").exists()


@pytest.mark.parametrize("shell", ["sh", "powershell"])
def test_a_hook_runs_from_any_path_and_can_be_uninstalled(sandbox, shell):
    if shell == "powershell" and not POWERSHELL:
        pytest.skip("PowerShell was not tried: there is no pwsh, and TEST_POWERSHELL names none")
    program = sandbox.home / 'Ann\u2019s "tools" (é) & `more`; #1' / "mnemolog"
    program.parent.mkdir()
    program.symlink_to(MNEMOLOG)
    path = sandbox.home / ".codex/hooks.json"
    for _ in range(2):
        sandbox.run(program, "hooks", "install", "codex", "--shell", shell, "--user=-a.b, @c").check_returncode()
    command, *others = list_commands(path)
    assert others == [command] * (len(EVENTS) - 1)

    program.unlink()
    program.symlink_to(sandbox.root / "echo")
    (sandbox.root / "echo").write_text('#!/bin/sh\nprintf "%s\\n" "$@"; cat')
    (sandbox.root / "echo").chmod(0o700)
    runner = ["sh", "-c"] if shell == "sh" else [POWERSHELL, "-NoProfile", "-Command"]
    done = sandbox.run(*runner, command, stdin="évent")
    assert done.stdout.splitlines() == ["hook", "--data", str(sandbox.folder), "--user=-a.b, @c", "évent"], done.stderr
    assert uninstall_hooks(path)
    assert list_commands(path) == []


@pytest.mark.parametrize(
    ("content", "options", "cause"),
    [
        (None, ["--to", "http://127.0.0.1:8798"], "cannot be read"),
        ("MNEMOLOG_TOKEN=wombat\n", ["--to", "http://127.0.0.1:8798"], "must contain only a token"),
        ("wombat", [], "requires a server"),
    ],
)
def test_an_invalid_token_file_is_refused_without_quoting_it(sandbox, content, options, cause):
    if content:
        (sandbox.project / "token").write_text(content)
    done = sandbox.run(MNEMOLOG, "hooks", "install", "codex", "--token-file", "token", *options)
    assert (done.returncode, cause in done.stderr, "wombat" in done.stderr) == (1, True, False)
    assert not (sandbox.home / ".codex").exists()


def test_a_token_is_saved_in_a_private_file_and_not_in_the_settings(sandbox):
    done = sandbox.run(MNEMOLOG, "hooks", "install", "codex", "--to", "http://127.0.0.1:8798", "--token", "wombat")
    settings = (sandbox.home / ".codex/hooks.json").read_text()
    assert (done.returncode, "wombat" in done.stdout + done.stderr + settings) == (0, False)
    (saved,) = sandbox.home.rglob("tokens/*")
    assert (saved.read_text(), saved.stat().st_mode & 0o777, saved.name in settings) == ("wombat", 0o600, True)


@pytest.mark.parametrize("text", ['{"a": 1, // why\n}', '{"hooks": {"Stop": {}}}', '{"a": 1, "a": 2}'])
def test_a_file_that_cannot_be_parsed_is_left_alone(sandbox, text):
    path = sandbox.home / "hooks.json"
    path.write_text(text)
    done = sandbox.run(MNEMOLOG, "hooks", "install", "codex", CODEX_HOME=str(sandbox.home))
    assert (done.returncode, path.read_text()) == (1, text)
    assert f"{path} was not changed" in done.stderr


def test_hooks_for_both_the_user_and_a_project_get_a_warning(sandbox):
    assert sandbox.run(MNEMOLOG, "hooks", "install", "codex", cwd=sandbox.home).stderr == ""
    done = sandbox.run(MNEMOLOG, "hooks", "install", "codex", "--project")
    assert done.returncode == 0
    assert f"{sandbox.home}/.codex/hooks.json also has hooks" in done.stderr


@pytest.mark.parametrize(
    ("command", "is_ours"),
    [
        ("mnemolog hook", True),
        ("'/my tools/mnemolog' hook --data '/a & b' --user 'o'\"'\"'neil'", True),
        ('"C:/Program Files/mnemolog.exe" hook --data C:/memory', True),
        ("'/my tools/python' -P -m mnemolog.runtime.cli hook", True),
        ("'/Ann'\"'\"'s tools/mnemolog' hook --data /memory", True),
        ("& 'C:/Ann''s tools/mnemolog.exe' hook --data 'C:\\a b\\'", True),
        ("/my\\ tools/mnemolog hook", True),
        ("mnemolog hook > log", False),
        ("notify-send mnemolog hook finished", False),
        ("./lint.sh && mnemolog hook", False),
        ("mnemolog hook | tee log", False),
        ("/bin/my-mnemolog hook", False),
    ],
)
def test_uninstall_removes_only_the_mnemolog_command(tmp_path, command, is_ours):
    path = tmp_path / "hooks.json"
    path.write_text(json.dumps({"hooks": {"Stop": [{"hooks": [{"type": "command", "command": command}]}]}}))
    assert uninstall_hooks(path) is is_ours
    assert ("hooks" not in json.loads(path.read_text())) is is_ours


@pytest.mark.parametrize("shell", SHELLS)
def test_hook_arguments_round_trip_through_shell_quoting(shell):
    arguments = ["--data", 'C:\\ann\'s \u2019 "$x"', "--user=-a b"]
    assert read_arguments(join_words(["/my bin/mnemolog", "hook", *arguments], shell), shell) == arguments


def test_rules_are_listed_from_the_memory_of_the_installed_hooks(sandbox):
    def refuse(*arguments):
        done = sandbox.run(MNEMOLOG, "hooks", "rules", *arguments)
        assert done.returncode
        return done.stderr

    sandbox.environment["MNEMOLOG_LINGER"] = "0"
    options = ("--data", sandbox.root / "mem ory", "--agent", "project:fixed")
    sandbox.mnemolog("hooks", "install", "claude-code", *options)
    sandbox.hook(prompt("a", "remember: use tabs"), *options)
    assert sandbox.mnemolog("hooks", "rules") == "The rules of this project:\n- use tabs\n"
    assert "there is no memory" in refuse("--data", "typo")
    assert not (sandbox.project / "typo").exists()
    sandbox.mnemolog("hooks", "install", "codex", "--project")
    assert "different memories" in refuse()
    sandbox.mnemolog("hooks", "install", "codex", "--project", "--to", "http://127.0.0.1:1")
    assert "if you trust it" in refuse()
