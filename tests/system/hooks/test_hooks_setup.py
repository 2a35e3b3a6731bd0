"""Hooks are installed in the right place, keep their own settings with a background server, and can be disabled."""

from __future__ import annotations

import json
import re
import sys
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.support.files import find_files
from tests.support.sandbox import TIMEOUT, Sandbox, answer, prompt, read_context
from tests.support.waiting import until

SUPPORT = Path(__file__).parents[2] / "support" / "system"
_ENDPOINTS = """
from http.server import BaseHTTPRequestHandler, HTTPServer
import json

class Model(BaseHTTPRequestHandler):
    def do_POST(self):
        with open(self.path.split("/")[1], "ab") as requests:
            requests.write(self.rfile.read(int(self.headers["content-length"])))
        choice = {"message": {"role": "assistant", "content": '{"memories": []}'}, "finish_reason": "stop"}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"choices": [choice]}).encode())

HTTPServer(("127.0.0.1", 8799), Model).serve_forever()
"""
"""Fake language models that log each request to the file named in its URL path."""


@pytest.fixture
def sandbox(tmp_path):
    with closing(Sandbox(tmp_path)) as sandbox:
        yield sandbox


def list_conversations(sandbox):
    with Memory(sandbox.folder, model="hashing") as memory:
        return sorted(conversation.name for conversation in memory.conversations(user="local"))


def run_with_loopback(sandbox, script):
    """Run a script that may use `send`, `wait_for` and `serve`. Its background jobs end with it."""
    helpers = f"""
        set -e
        {sys.executable} -c 'from scripted_agents import start_loopback; start_loopback()'
        trap 'kill $jobs; wait' EXIT
        wait_for() {{ for n in $(seq 600); do "$@" >/dev/null 2>&1 && return; sleep 0.2; done; false; }}
        send() {{ event=$1; shift; echo "$event" | mnemolog hook --timeout {TIMEOUT} "$@"; }}
        serve() {{
            env "$@" mnemolog serve --data {sandbox.folder} --port 8798 >/dev/null 2>&1 & jobs="$jobs $!"
            wait_for {sys.executable} -c 'import socket; socket.create_connection(("127.0.0.1", 8798))'
        }}
    """
    done = sandbox.run("sh", "-c", helpers + script, PYTHONPATH=str(SUPPORT))
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def quote(event):
    return f"'{json.dumps(event)}'"


@pytest.mark.parametrize("holder", ["server", "lingering"])
def test_learning_uses_the_hooks_own_endpoint_even_after_the_hook_has_exited(sandbox, holder):
    def name_endpoint(name):
        return f"MNEMOLOG_EXTRACT_URL=http://127.0.0.1:8799/{name} MNEMOLOG_EXTRACT_MODEL=a MNEMOLOG_LEARN_AFTER=1"

    (sandbox.root / "endpoints.py").write_text(_ENDPOINTS)
    other = {"server": f"serve {name_endpoint('other')}", "lingering": f"send {quote(prompt('first', 'Hi there.'))}"}
    replies = run_with_loopback(
        sandbox,
        f"""
        {sys.executable} ../endpoints.py 2>/dev/null & jobs=$!
        {other[holder]}
        export {name_endpoint("own")} MNEMOLOG_EXTRACT_KEY=wombat
        send {quote(prompt("chat", "Our next product is called Kestrel."))}
        send {quote(answer("chat", "That is a good name."))}
        wait_for grep Kestrel own
        """,
    )
    assert not any(map(read_context, replies))
    assert not (sandbox.project / "other").exists()
    assert not find_files(sandbox.home, b"wombat")
    sandbox.close()
    until(lambda: not sandbox.list_processes())


def test_hook_settings_apply_when_a_background_server_is_running(sandbox):
    sandbox.hook(prompt("first", "Start the holder."))
    for number in range(3):
        event = prompt(f"chat {number}", f"Where is parcel {number} of the shop?")
        read_context(sandbox.hook(event, MNEMOLOG_USAGE="queries", MNEMOLOG_GRACE_DAYS="365"))
    assert re.search(r"GRACE_DAYS\W+365", sandbox.mnemolog("config", "show", "--data", sandbox.folder))
    usage = sandbox.mnemolog("audit", "usage", "--data", sandbox.folder, "--json")
    assert sorted(set(re.findall(r"parcel (\d)", usage))) == ["0", "1", "2"]
    reply = sandbox.hook(prompt("wrong", "Is this stored?"), MNEMOLOG_GRACE_DAYS="a year")
    assert "MNEMOLOG_GRACE_DAYS" in reply["systemMessage"]


def test_hook_is_rejected_if_the_folder_is_open_with_another_embedding_model(sandbox):
    with Memory(sandbox.folder, model="hashing"):
        variables = {"MNEMOLOG_MODEL": "api:own", "MNEMOLOG_EMBED_URL": "http://127.0.0.1:8799/v1"}
        assert "the same MNEMOLOG_MODEL" in sandbox.hook(answer("chat", "A secret plan."), **variables)["systemMessage"]
    assert list_conversations(sandbox) == []


def test_each_hook_rereads_the_token_file(sandbox):
    sandbox.hook(answer("first", "This makes the folder."))
    created = sandbox.mnemolog("tokens", "create", "--user", "local", "--data", sandbox.folder, "--json")
    # Windows PowerShell writes files as UTF-16 with CRLF.
    (sandbox.project / "new").write_text(f"{json.loads(created)['token']}\r\n", "utf-16")
    options = "--to http://127.0.0.1:8798 --token-file token"
    refused, accepted = run_with_loopback(
        sandbox,
        f"""
        serve
        export MNEMOLOG_TOKEN=stale
        echo revoked >token; send {quote(answer("second", "This is not stored."))} {options}
        mv new token; send {quote(answer("third", "This is stored."))} {options}
        """,
    )
    assert "memory is off" in refused["systemMessage"]
    read_context(accepted)
    assert list_conversations(sandbox) == ["first", "third"]


def test_nothing_is_stored_where_the_hooks_are_off(sandbox):
    def send(session, cwd=sandbox.project, **variables):
        reply = sandbox.hook(prompt(session, "Paint the shop purple.") | {"cwd": str(cwd)}, **variables)
        return reply | sandbox.hook(answer(session, "It is purple now.") | {"cwd": str(cwd)}, **variables)

    submodule = sandbox.project / "vendor" / "cart"
    (submodule / ".git").mkdir(parents=True)
    assert send("run", MNEMOLOG_HOOKS="off") == {}
    assert "on or off" in send("misspelt", MNEMOLOG_HOOKS="of")["systemMessage"]
    sandbox.mnemolog("hooks", "off", cwd=submodule.parent, MNEMOLOG_HOOKS="off")
    assert [send("project"), send("submodule", submodule)] == [{}, {}]
    assert send("left", sandbox.root, CLAUDE_PROJECT_DIR=str(sandbox.project)) == {}
    assert not sandbox.folder.exists()
    send("elsewhere", sandbox.root / "tmp")
    sandbox.mnemolog("hooks", "on")
    send("again")
    assert list_conversations(sandbox) == ["again", "elsewhere"]
