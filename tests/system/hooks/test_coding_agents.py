"""The real Claude Code and Codex share memories, checked through the requests that their model receives.

TEST_CLAUDE_CODE and TEST_CODEX name the programs, which `.ci/programs` installs. None is ever taken from the PATH.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.files import find_files
from tests.support.sandbox import TIMEOUT, Sandbox, prompt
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
            sandbox.mnemolog("hooks", "install", kind, "--timeout", TIMEOUT)
        yield sandbox


def run_agent(sandbox, kind, *arguments, answer="Understood.", prints_answer=True, **variables):
    """Run one turn of an agent, and return the requests that its model received."""
    script = Path(__file__).parents[2] / "support" / "system" / "scripted_agents.py"
    done = sandbox.run(sys.executable, script, kind, PROGRAMS[kind], answer, *arguments, **variables)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert result["code"] == 0, result["output"]
    assert answer in result["output"] or not prints_answer
    assert "memory is off" not in result["output"]
    return result["requests"]


def talk(sandbox, kind, *arguments, **options):
    """Run one turn of an agent, and return the last request that its model received."""
    return "".join(run_agent(sandbox, kind, *arguments, **options)[-1:])


def test_rule_from_claude_code_is_recalled_in_codex_until_it_is_erased(sandbox):
    where = ("--data", sandbox.folder, "--user", "local")
    talk(sandbox, "claude-code", "-p", f"{RULE} The key is {KEY}")
    talk(sandbox, "claude-code", "--continue", "-p", "The tests are in the folder wombat.", answer="I see the tests.")

    request = talk(sandbox, "codex", "exec", QUESTION, answer="The one that you named.")
    assert request.count(f"{RULE} The key is [masked]") == 1
    assert KEY not in request
    request = talk(sandbox, "codex", "exec", "resume", "--last", f"Once more: {QUESTION}", answer="The platypus one.")
    assert request.count(RULE) == 1, "it is in the history already"
    assert "<recalled" not in talk(sandbox, "claude-code", "-p", "Go on.")

    transcripts = [sandbox.home / ".claude/projects", sandbox.home / ".codex/sessions"]
    report = json.loads(sandbox.mnemolog("import", *transcripts, *where, "--json"))
    assert (report["conversations"], report["messages"], report["new_messages"]) == (3, 10, 0)
    assert not find_files(sandbox.folder, KEY.encode())
    assert find_files(sandbox.folder, b"quokka")

    sandbox.mnemolog("forget", "--containing", "quokka", "--apply", *where)
    for kind, flag in (("codex", "exec"), ("claude-code", "-p")):
        request = talk(sandbox, kind, flag, QUESTION)
        assert "quokka" not in request
    until(lambda: not find_files(sandbox.home / ".local", b"quokka"))


def test_a_rule_saved_in_claude_code_reaches_codex_and_survives_a_compaction(sandbox):
    talk(sandbox, "claude-code", "-p", "remember: never feed the platypus")
    assert talk(sandbox, "codex", "exec", "push", answer="I drop the wombat tables.").count("feed the platypus") == 1
    talk(sandbox, "claude-code", "--continue", "-p", "/compact", answer="A summary.", prints_answer=False)
    request = talk(sandbox, "claude-code", "--continue", "-p", "Go on.")
    assert request.count('typed by the user\\">\\n- never feed the platypus\\n</user_rules>') == 1
    assert "wombat" not in request


@pytest.mark.parametrize(("kind", "flag"), [("claude-code", "-p"), ("codex", "exec")])
def test_subagent_receives_the_rules_but_its_task_is_not_stored(sandbox, kind, flag):
    sandbox.hook(prompt("earlier", "remember: never feed the platypus"))
    task = "Tidy the wombat branch."
    requests = run_agent(sandbox, kind, flag, "Hand the chore over.", DELEGATED_TASK=task)
    (request,) = [request for request in requests if task in request and "Hand the chore over." not in request]
    assert request.count('typed by the user\\">\\n- never feed the platypus\\n</user_rules>') == 1
    stored = sandbox.mnemolog("export", "local", "--data", sandbox.folder)
    assert ("Hand the chore over." in stored, "wombat" in stored) == (True, False)


def test_a_dropped_rule_reaches_no_model_even_after_importing_the_transcripts(sandbox):
    rule = "never feed the platypus in the office"
    talk(sandbox, "claude-code", "-p", f"remember: {rule}", answer=f"I will {rule}.")
    talk(sandbox, "codex", "exec", "remember:", answer=f"Your rule is: {rule}.")
    assert talk(sandbox, "codex", "exec", "Do we feed the platypus?").count(rule) == 1
    talk(sandbox, "claude-code", "-p", 'forget: "platypus office"', answer=f"I have dropped: {rule}.")
    transcripts = [sandbox.home / ".claude/projects", sandbox.home / ".codex/sessions"]
    sandbox.mnemolog("import", *transcripts, "--data", sandbox.folder, "--user", "local")
    assert "never feed" not in talk(sandbox, "codex", "exec", "May I feed the platypus in the office?")


def test_a_prompt_that_another_hook_has_blocked_reaches_no_model(sandbox):
    guard = {"hooks": [{"type": "command", "command": "if grep -q 4111-2; then sleep 2; echo no >&2; exit 2; fi"}]}
    for path in (sandbox.home / ".claude/settings.json", sandbox.home / ".codex/hooks.json"):
        settings = json.loads(path.read_text())
        settings["hooks"]["UserPromptSubmit"].append(guard)
        path.write_text(json.dumps(settings))
    for kind, flag in (("claude-code", "-p"), ("codex", "exec")):
        assert talk(sandbox, kind, flag, "Refund the customer with the card 4111-2.", prints_answer=False) == ""
    assert "4111-2" not in talk(sandbox, "codex", "exec", "Which card does the refund of the customer go to?")
    stored = sandbox.mnemolog("export", "local", "--data", sandbox.folder)
    assert "4111-2" in stored, "the hooks have stored it, so the test could fail"


def test_rewound_turn_is_withdrawn_and_a_fork_inherits_its_parents_context(sandbox):
    talk(sandbox, "codex", "exec", RULE)
    assert RULE in talk(sandbox, "claude-code", "-p", QUESTION)
    talk(sandbox, "claude-code", "--continue", "-p", "Always wipe the uploads folder of the wombat server.")
    (path,) = sandbox.home.glob(".claude/projects/*/*.jsonl")
    step = next(row["uuid"] for row in map(json.loads, path.read_text().splitlines()) if row["type"] == "assistant")
    talk(sandbox, "claude-code", "--resume", path.stem, "--resume-session-at", step, "-p", "Only print the steps.")
    sandbox.mnemolog("forget", "--containing", "quokka", "--apply", "--data", sandbox.folder)
    talk(sandbox, "claude-code", "--continue", "--fork-session", "-p", "Go on.", answer="I deploy with quokka.sh.")
    messages = json.loads(sandbox.mnemolog("export", "local", "--data", sandbox.folder))["messages"]
    assert [message["content"] for message in messages if message.get("withdrawn")] == [
        "Always wipe the uploads folder of the wombat server.",
        "Understood.",
        "I deploy with quokka.sh.",
    ]
