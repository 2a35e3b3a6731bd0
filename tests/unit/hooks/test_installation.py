"""`mnemolog hooks install` changes only its own entries in a coding agent's settings."""

from __future__ import annotations

import json

import pytest

from mnemolog.hooks.installation import uninstall_hooks
from tests.support.sandbox import MNEMOLOG, Sandbox

pytestmark = pytest.mark.unit

EVENTS = ["SessionStart", "UserPromptSubmit", "Stop"]
THEIRS = {"type": "command", "command": "mnemolog-extras hook && say 'fertig ✓'"}


@pytest.fixture
def sandbox(tmp_path):
    return Sandbox(tmp_path / "it's a $place")


def test_other_settings_stay_and_come_back_byte_for_byte(sandbox):
    original = json.dumps({"model": "x", "hooks": {"Stop": [{"hooks": [THEIRS]}]}}, indent=4, ensure_ascii=False) + "\n"
    target, path = sandbox.home / "dotfiles.json", sandbox.home / ".claude/settings.json"
    target.write_text(original, "utf-8")
    target.chmod(0o640)
    path.parent.mkdir()
    path.symlink_to(target)

    sandbox.mnemolog("hooks", "install", "claude-code", "--data", "elsewhere")
    output = sandbox.mnemolog("hooks", "install", "claude-code")
    hooks = json.loads(target.read_bytes())["hooks"]
    assert [len(hooks[event]) for event in EVENTS] == [1, 1, 2]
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


def test_a_project_has_its_hooks_at_its_top(sandbox):
    (sandbox.project / "src").mkdir()
    output = sandbox.mnemolog("hooks", "install", "codex", "--project", cwd=sandbox.project / "src")
    assert list(json.loads((sandbox.project / ".codex/hooks.json").read_bytes())["hooks"]) == EVENTS
    assert "/hooks" in output
    assert not (sandbox.home / ".codex").exists()


@pytest.mark.parametrize("text", ['{"a": 1, // why\n}', '{"hooks": {"Stop": {}}}', '{"a": 1, "a": 2}'])
def test_a_file_that_cannot_be_parsed_is_left_alone(sandbox, text):
    path = sandbox.home / "hooks.json"
    path.write_text(text)
    done = sandbox.run(MNEMOLOG, "hooks", "install", "codex", CODEX_HOME=str(sandbox.home))
    assert (done.returncode, path.read_text()) == (1, text)
    assert f"{path} is left as it is" in done.stderr


def test_hooks_for_both_the_user_and_a_project_get_a_warning(sandbox):
    assert sandbox.run(MNEMOLOG, "hooks", "install", "codex", cwd=sandbox.home).stderr == ""
    done = sandbox.run(MNEMOLOG, "hooks", "install", "codex", "--project")
    assert done.returncode == 0
    assert f"{sandbox.home}/.codex/hooks.json has hooks, too" in done.stderr


@pytest.mark.parametrize(
    ("command", "is_ours"),
    [
        ("mnemolog hook", True),
        ("'/my tools/mnemolog' hook --data '/a & b' --user 'o'\"'\"'neil'", True),
        ('"C:/Program Files/mnemolog.exe" hook --data C:/memory', True),
        ("'/my tools/python' -P -m mnemolog.runtime.cli hook", True),
        ("notify-send mnemolog hook finished", False),
        ("./lint.sh && mnemolog hook", False),
        ("mnemolog hook | tee log", False),
        ("/bin/my-mnemolog hook", False),
    ],
)
def test_only_our_own_command_is_removed(tmp_path, command, is_ours):
    path = tmp_path / "hooks.json"
    path.write_text(json.dumps({"hooks": {"Stop": [{"hooks": [{"type": "command", "command": command}]}]}}))
    assert uninstall_hooks(path) is is_ours
    assert ("hooks" not in json.loads(path.read_text())) is is_ours
