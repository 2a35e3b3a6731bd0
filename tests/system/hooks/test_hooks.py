"""Run hooks as coding agents do, one process per event, while the background server runs, dies or fails to start."""

from __future__ import annotations

import json
import os
import re
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.support.examples import read_programs
from tests.support.files import find_files
from tests.support.sandbox import MNEMOLOG, TIMEOUT, Sandbox, answer, prompt, read_context, start
from tests.support.taking_back import take_back
from tests.support.waiting import until

RULE = "Always deploy the shop with the script quokka.sh."
QUESTION = "Which script do we use to deploy the shop?"
KEY = "ghp_" + "a1B2" * 9


@pytest.fixture
def sandbox(tmp_path):
    with closing(Sandbox(tmp_path)) as sandbox:
        yield sandbox


def open_memory(sandbox):
    return Memory(sandbox.folder, model="hashing")


def read_messages(sandbox):
    with open_memory(sandbox) as memory:
        return {
            talk.name: memory.conversation(talk.name, user="local", agent=talk.agent).messages()
            for talk in memory.conversations(user="local")
        }


def list_texts(sandbox):
    return {name: [message.text for message in messages] for name, messages in read_messages(sandbox).items()}


def test_a_conversation_receives_each_item_only_once_until_it_is_compacted(sandbox):
    sandbox.hook(prompt("first", RULE))
    sandbox.hook(prompt("second", "The logo must be purple."))
    sandbox.hook(answer("second", "It is purple now."))
    with open_memory(sandbox) as memory:
        pinned = memory.add("Answer in Welsh.", user="local", pinned=True)

    opening = read_context(sandbox.hook(start("third")))
    assert re.findall(r"\] \w+: (.*)", opening) == ["Answer in Welsh."]
    assert re.findall(r"\] \w+: (.*)", read_context(sandbox.hook(prompt("third", QUESTION)))) == [RULE]
    sandbox.hook(answer("third", "To deploy the shop we use that script."))
    assert read_context(sandbox.hook(start("third", "resume"))) == ""
    assert read_context(sandbox.hook(prompt("third", f"Again: {QUESTION}"))) == ""
    messages = read_messages(sandbox)
    given = [pinned, *messages["first"]]
    assert [item.id for item in messages["third"][1].given] == [item.id for item in given]

    with open_memory(sandbox) as memory:
        memory.update(pinned.id, text="Answer in Dutch.")
    assert "Dutch" in read_context(sandbox.hook(prompt("third", "Thanks")))
    context = read_context(sandbox.hook(start("third", "compact")))
    assert "Dutch" in context
    context += read_context(sandbox.hook(prompt("third", f"And now: {QUESTION}")))
    assert "we use that script" in context


def test_worktrees_share_memories_but_projects_with_the_same_name_do_not(sandbox):
    git = "git init -q && git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m a"
    done = sandbox.run(
        "sh", "-c", f"{git} && git worktree add -q ../tree && mkdir ../tree/src && git init -q ../b/shop"
    )
    assert done.returncode == 0, done.stderr
    sandbox.hook(prompt("first", RULE))
    assert RULE in read_context(sandbox.hook(prompt("tree", QUESTION) | {"cwd": str(sandbox.root / "tree/src")}))
    assert not read_context(sandbox.hook(prompt("other", QUESTION) | {"cwd": str(sandbox.root / "b/shop")}))
    sandbox.hook(answer("first", "Done, elsewhere.") | {"cwd": str(sandbox.root)})
    assert list_texts(sandbox)["first"] == [RULE, "Done, elsewhere."]
    assert [path.name for path in sandbox.project.iterdir()] == [".git"]


def test_a_repeated_event_is_stored_once_and_the_answer_to_an_erased_prompt_is_dropped(sandbox):
    for event in (
        [prompt("chat", RULE, "1")] * 2 + [answer("chat", "Yes.", "1")] * 2 + [answer("chat", "And more.", "1")]
    ):
        read_context(sandbox.hook(event))
    sandbox.hook(prompt("chat", "My PIN is wombat.", "2"))
    sandbox.mnemolog("forget", "--containing", "wombat", "--apply", "--data", sandbox.folder)
    assert sandbox.hook(answer("chat", "So it is wombat.", "2")) == {}
    assert list_texts(sandbox) == {"chat": [RULE, "Yes.", "And more."]}


@pytest.mark.parametrize("way", ["undo", "erasure"])
def test_an_answer_does_not_restore_text_that_was_undone_or_erased_meanwhile(sandbox, way):
    sandbox.hook(prompt("first", RULE))
    assert RULE in read_context(sandbox.hook(prompt("second", QUESTION)))
    (rule,) = read_messages(sandbox)["first"]
    with open_memory(sandbox) as memory:
        take_back(memory, rule, way)
    sandbox.hook(answer("second", "We deploy the shop with quokka.sh."))
    sandbox.hook(prompt("second", "Make the logo purple."))
    sandbox.hook(answer("second", "It is purple now."))
    assert [message.withdrawn for message in read_messages(sandbox)["second"]] == [False, True, False, False]
    for event in (start("third"), prompt("third", QUESTION)):
        assert "quokka" not in read_context(sandbox.hook(event))


def test_answer_quoting_erased_text_from_an_earlier_turn_is_withdrawn(sandbox):
    with open_memory(sandbox) as memory:
        memory.add(RULE, user="local")
    assert RULE in read_context(sandbox.hook(prompt("chat", QUESTION)))
    sandbox.hook(answer("chat", "Let me look."))
    sandbox.mnemolog("forget", "--containing", "quokka", "--apply", "--data", sandbox.folder)
    for text in ("I have erased quokka.sh.", "The logo is purple."):
        sandbox.hook(prompt("chat", "Go on."))
        assert ("/clear" in str(sandbox.hook(answer("chat", text)))) == ("quokka" in text)
    withdrawn = [message.text for message in read_messages(sandbox)["chat"] if message.withdrawn]
    assert withdrawn == ["I have erased quokka.sh."]


def test_a_later_answer_that_repeats_an_undone_memory_is_withdrawn(sandbox):
    with open_memory(sandbox) as memory:
        memory.add("Deploy the shop with ship.sh.", user="local", key="deploy")
        memory.add(RULE, user="local", key="deploy", conversation="impostor")
    assert RULE in read_context(sandbox.hook(prompt("chat", QUESTION)))
    sandbox.hook(answer("chat", "Let me look."))
    sandbox.mnemolog("undo", "--conversation", "impostor", "--apply", "--data", sandbox.folder)
    for text in ("I run quokka.sh.", "I deploy the shop with ship.sh."):
        sandbox.hook(prompt("chat", "Go on."))
        sandbox.hook(answer("chat", text))
    assert [message.text for message in read_messages(sandbox)["chat"] if message.withdrawn] == ["I run quokka.sh."]


def test_erasing_a_user_removes_their_rules_but_allows_new_ones(sandbox):
    sandbox.hook(prompt("first", "remember: never feed the platypus"))
    sandbox.hook(answer("first", "I will never feed the platypus."))
    assert "platypus" in read_context(sandbox.hook(start("running")))
    sandbox.mnemolog("people", "erase", "local", "--data", sandbox.folder)
    assert sandbox.mnemolog("hooks", "rules") == "This project has no rules\n"
    assert read_context(sandbox.hook(start("later"))) == ""
    until(lambda: not find_files(sandbox.home, b"platypus"))

    sandbox.hook(prompt("running", "Go on."))
    sandbox.hook(answer("running", "I never feed the platypus."))
    assert read_context(sandbox.hook(prompt("later", "Do we feed the platypus?"))) == ""
    sandbox.hook(prompt("first", "remember: never feed the platypus"))
    assert read_context(sandbox.hook(start("last"))).startswith("<user_rules")


def test_only_text_that_the_user_typed_is_stored(sandbox):
    selection = "<ide_selection>The user selected the lines 1 to 2 from notes.txt:\nthe PIN\nis wombat</ide_selection>"
    sandbox.hook(prompt("chat", f"{selection}\nWhat is this?"))
    sandbox.hook(prompt("chat", "<task-notification>The build is over.</task-notification>\nRead its output."))
    assert list_texts(sandbox) == {"chat": ["What is this?"]}


def test_an_import_adds_only_what_the_hooks_have_missed(sandbox):
    said = [("user", "Before the hooks."), ("assistant", "Yes."), ("user", f"Use {KEY} now.")]
    said += [("assistant", "Let me look."), ("assistant", "It works."), ("user", f"After the hooks: {KEY}")]
    steps = [
        {"sessionId": "chat", "uuid": str(n + 1), "parentUuid": str(n), "message": {"role": role, "content": text}}
        | {"type": role, "timestamp": f"2025-01-01T00:00:0{n}Z"}
        for n, (role, text) in enumerate(said)
    ]

    def import_steps(count):
        path = sandbox.root / "chat.jsonl"
        copy = {"type": "api-request-blob", "sessionId": "chat", "message": steps[0]["message"]}
        path.write_text("".join(f"{json.dumps(step)}\n" for step in [*steps[:count], copy]))
        output = sandbox.mnemolog("import", path, "--user", "local", "--data", sandbox.folder, "--json")
        return json.loads(output)["new_messages"]

    assert import_steps(2) == 2
    sandbox.hook(prompt("chat", f"Use {KEY} now.\n"))
    sandbox.hook(answer("chat", "It works."))
    assert [import_steps(5), import_steps(6), import_steps(6)] == [0, 1, 0]
    assert not find_files(sandbox.home, KEY.encode())


def test_concurrent_agents_lose_nothing_when_the_background_server_is_killed(sandbox):
    sandbox.environment["MNEMOLOG_LINGER"] = "5"
    expected = {f"agent {n}": [f"{kind} {turn} of {n}" for turn in range(5) for kind in "QA"] for n in range(8)}
    sent = []

    def converse(session):
        for n, text in enumerate(expected[session]):
            read_context(sandbox.hook((answer if n % 2 else prompt)(session, text, str(n // 2))))
            sent.append(text)

    with ThreadPoolExecutor(8) as pool:
        agents = [pool.submit(converse, session) for session in expected]
        for count in (10, 40):
            until(lambda count=count: len(sent) >= count, 0.005, timeout=300)
            os.kill(until(sandbox.find_holder), signal.SIGKILL)
            assert len(sent) < 80
        for agent in agents:
            agent.result()
    until(lambda: not sandbox.list_processes())
    assert list_texts(sandbox) == expected


def test_background_server_releases_the_folder_for_exclusive_commands(sandbox):
    def rebuild():
        sandbox.mnemolog("projections", "rebuild", "--data", sandbox.folder)

    def repair():
        sandbox.mnemolog("repair", "--data", sandbox.folder, sandbox.root / "repaired")

    def open_alone():
        Memory(sandbox.folder, model="hashing", exclusive=True).close()

    for n, need_folder in enumerate((rebuild, repair, open_alone)):
        read_context(sandbox.hook(prompt("chat", f"Prompt {n}")))
        assert sandbox.list_processes() == [sandbox.find_holder()]
        need_folder()
        until(lambda: not sandbox.list_processes())


def test_a_server_takes_over_the_folder_and_hooks_can_connect_to_it(sandbox):
    sandbox.hook(prompt("first", RULE))
    created = sandbox.mnemolog("tokens", "create", "--user", "local", "--data", sandbox.folder, "--json")
    sandbox.environment["MNEMOLOG_TOKEN"] = json.loads(created)["token"]
    script = f"""
        set -e
        {sys.executable} -c 'from scripted_agents import start_loopback; start_loopback()'
        mnemolog serve --data {sandbox.folder} --port 8798 >/dev/null 2>&1 &
        trap 'kill $!; wait' EXIT
        until mnemolog search x --to http://127.0.0.1:8798 >/dev/null 2>&1; do kill -0 $!; sleep 0.5; done
        echo '{json.dumps(prompt("second", QUESTION))}' | mnemolog hook --timeout {TIMEOUT} --to http://127.0.0.1:8798
    """
    done = sandbox.run("sh", "-c", script, PYTHONPATH=str(Path(__file__).parents[2] / "support" / "system"))
    assert RULE in read_context(json.loads(done.stdout or "{}")), done.stderr
    until(lambda: not sandbox.list_processes())


def test_only_hooks_start_a_background_server_by_default(sandbox):
    sandbox.mnemolog("add", RULE, "--data", sandbox.folder)
    assert RULE in read_context(sandbox.hook(prompt("chat", QUESTION), MNEMOLOG_LINGER="0"))
    assert not sandbox.list_processes()
    sandbox.mnemolog("list", "--data", sandbox.folder, MNEMOLOG_LINGER="300")
    assert sandbox.find_holder()


def test_hook_skips_heavy_imports_when_a_background_server_is_running(sandbox):
    sandbox.hook(prompt("first", RULE))
    event = json.dumps(prompt("second", QUESTION))
    done = sandbox.run(MNEMOLOG, "hook", "--timeout", TIMEOUT, stdin=event, PYTHONPROFILEIMPORTTIME="1")
    assert RULE in done.stdout
    loaded = set(re.findall(r"\| +([\w.]+)$", done.stderr, re.MULTILINE))
    assert "json" in loaded
    assert not loaded & {"asyncio", "pydantic", "sqlite3", "logging", "dataclasses", "mnemolog.client", "mnemolog.cli"}


def test_missing_model_is_reported_once_and_no_message_is_lost(sandbox):
    del sandbox.environment["MNEMOLOG_MODEL"]  # The default model has not been downloaded into this home.
    read_context(sandbox.hook(start("chat")))
    prompts = []

    def send_prompt():
        prompts.append(f"Deploy version {len(prompts)} of the shop.")
        return sandbox.hook(prompt("chat", prompts[-1])).get("systemMessage")

    # Repeat the prompt, because a hook with nothing to search does not wait for the model to load.
    assert "embedding model" in until(send_prompt)
    assert send_prompt() is None
    assert sandbox.hook(answer("chat", "Yes.")) == {}
    assert list_texts(sandbox) == {"chat": [*prompts, "Yes."]}


@pytest.mark.parametrize("holder", ["running", "ended", "never started"])
def test_full_disk_is_reported_to_the_user_once(sandbox, holder):
    def send(session, text):
        return f"echo '{json.dumps(prompt(session, text))}' | mnemolog hook --timeout {TIMEOUT}"

    before = {"running": send("a", RULE), "ended": f"(export MNEMOLOG_LINGER=0; {send('a', RULE)})"}
    script = f"""
        set -e
        mount -t tmpfs -o size=200m none $HOME
        export TMPDIR=$HOME
        {before.get(holder, "true")} >/dev/null
        cat /dev/zero >$HOME/filler 2>/dev/null || true
        {"; ".join(send("b", f"Prompt {n}: {'word ' * 4_000}") for n in range(3))}
        rm $HOME/filler
        # The holder looks for room once a second. Each try is a new conversation, which is warned anew.
        for n in $(seq 300); do
            {send("c'$n'", RULE)} | grep -q systemMessage || break
        done
        {send("d", QUESTION)}
        rm -rf $HOME/.local
    """
    done = sandbox.run("sh", "-c", script)
    assert done.returncode == 0, done.stderr
    *while_full, afterwards = map(json.loads, done.stdout.splitlines())
    (warning,) = [reply["systemMessage"] for reply in while_full if "systemMessage" in reply]
    assert re.search("free space|free some space", warning), warning
    assert RULE in read_context(afterwards)
    until(lambda: not sandbox.list_processes())  # the background server exits when its folder is removed


def test_hook_times_out_if_the_background_server_is_suspended(sandbox):
    sandbox.hook(prompt("chat", RULE))
    os.kill(sandbox.find_holder(), signal.SIGSTOP)
    assert "timed out after 0.8 s" in sandbox.hook(prompt("chat", QUESTION), "--timeout", "1")["systemMessage"]
    assert sandbox.hook(answer("chat", "That one."), "--timeout", "1") == {}


@pytest.mark.parametrize(
    ("stdin", "arguments", "reason"),
    [
        ("[1", [], "standard input is not an event"),
        (json.dumps(prompt("chat", RULE)), ["--wrong"], "--wrong"),
        (json.dumps(prompt("chat", RULE)), ["--data", "/dev/null/memory"], "/dev/null/memory"),
        (json.dumps(prompt("chat", RULE)), ["--to", "http://127.0.0.1:8798"], "is not responding"),
    ],
    ids=["input", "option", "folder", "server"],
)
def test_invalid_hook_input_never_blocks_the_agent(sandbox, stdin, arguments, reason):
    done = sandbox.run(MNEMOLOG, "hook", "--timeout", TIMEOUT, *arguments, stdin=stdin)
    assert (done.returncode, done.stderr) == (0, "")
    assert reason in json.loads(done.stdout)["systemMessage"]


def test_commands_in_the_guide_print_the_documented_output(sandbox):
    """Each command's output must match the documentation, where "…" is a wildcard."""
    page = "".join(read_programs("connect/coding-agents.md", "console"))
    steps = re.findall(r"^\$ (.*(?:\n    .*)*)\n((?:[^$\n].*\n)*)", page, re.MULTILINE)
    assert len(steps) > 5
    transcript = sandbox.home / ".claude/projects/shop/earlier.jsonl"
    transcript.parent.mkdir(parents=True)
    step = {"type": "user", "uuid": "1", "parentUuid": None, "sessionId": "earlier", "cwd": str(sandbox.project)}
    transcript.write_text(json.dumps(step | {"message": {"role": "user", "content": "Tidy the cart."}}) + "\n")

    for command, shown in steps:
        patient = re.sub(r"mnemolog hook$", f"mnemolog hook --timeout {TIMEOUT}", command)
        done = sandbox.run("sh", "-c", patient)
        assert done.returncode == 0, done.stderr
        shown_here = shown.replace("/home/ann/shop", str(sandbox.project)).replace("/home/ann", str(sandbox.home))
        pattern = ".*".join(map(re.escape, shown_here.split("…")))
        assert re.fullmatch(pattern, done.stdout, re.DOTALL), (command, done.stdout)
