"""Run the examples in `docs/connect/http.md`: curl, and a TypeScript program typed from `/openapi.json`."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.process.server_process import ServerProcess, run_json
from tests.support import models
from tests.support.examples import fill_in, find_block, read_programs

pytestmark = pytest.mark.system
ROOT = Path(__file__).parents[3]
*CURL, TYPESCRIPT = read_programs("connect/http.md", "sh")


@pytest.fixture
def run_script(tmp_path):
    server = ServerProcess(tmp_path / "data", environment=os.environ | {"MNEMOLOG_MODEL": "hashing"})

    def run(script, **settings):
        token = run_json("tokens", "create", "--data", str(server.wait_ready().data))["token"]
        variables = os.environ | {"MNEMOLOG_URL": server.url, "MNEMOLOG_TOKEN": token, **settings}
        command = ["/bin/sh", "-ec", script]
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    yield run
    server.stop()


@pytest.mark.skipif(not (shutil.which("curl") and shutil.which("jq")), reason="curl or jq is not on the path")
def test_documented_curl_requests_work(run_script, tmp_path):
    (begin,) = [script for script in CURL if "-o turn.json" in script]
    printed = run_script("".join([*CURL, begin]))
    assert printed.count('"text":"Ann likes tea."') == 4  # from the add, the search, and two listings
    assert '"credentials":[]' in printed  # from the export
    assert '"title":"Buying tea"' in printed
    assert re.search(r'"items":\[[^\]]*"Try an Assam\..*"Which tea shall I buy\?"', printed)
    assert re.search(r'"sequence":0,[^}]*"type":"paid",[^}]*"body":\{"euros":12\}', printed)
    assert "did you mean `user`?" in printed
    repeated = json.loads((tmp_path / "turn.json").read_text())
    assert re.match(r"<recalled .*Ann likes tea\.", repeated["dialogue"][0]["content"], re.DOTALL)
    assert repeated["messages"] == [{"role": "system", "content": repeated["system"]}, *repeated["dialogue"]]
    assert repeated["answer"]["text"] == "Try an Assam."
    assert len(repeated["answer"]["given"]) == 1


@pytest.mark.skipif(not (shutil.which("curl") and shutil.which("jq")), reason="curl or jq is not on the path")
def test_the_documented_turn_does_not_restore_data_erased_meanwhile(run_script, tmp_path):
    begin, finish = [script for script in CURL if "turn.json" in script]
    run_script("true")  # The server is ready, and its tenant exists.
    with Memory(tmp_path / "data", model="hashing") as memory:
        secret = memory.add("The code of the tea shop is Quokka 99817.", user="ann")
        run_script(begin)
        memory.delete(secret.id)
        run_script(fill_in(finish, {"Try an Assam.": "It is Quokka 99817."}))
        assert "Quokka" not in memory.context("Quokka 99817?", user="ann").text
        assert memory.conversation("tuesday", user="ann").messages()[-1].withdrawn


@pytest.fixture
def node_project(tmp_path):
    if "TEST_TYPESCRIPT" not in os.environ:
        pytest.skip("TEST_TYPESCRIPT names no folder with the npm packages")
    (tmp_path / "node_modules").symlink_to(Path(os.environ["TEST_TYPESCRIPT"]) / "node_modules")
    (tmp_path / "package.json").write_text("{}")
    shutil.copy(ROOT / "examples/ai_sdk_memory.mts", tmp_path)


@pytest.mark.usefixtures("node_project")
def test_the_middleware_for_vercels_ai_sdk_passes_tsc_and_its_checks(run_script, tmp_path):
    shutil.copy(ROOT / "tests/support/typescript/ai_sdk_checks.mts", tmp_path)
    compile_checks = "npx tsc --strict --skipLibCheck --module nodenext ai_sdk_checks.mts"
    assert "# pass 26\n" in run_script(f"{compile_checks}; node --test-reporter tap ai_sdk_checks.mjs")


@pytest.mark.usefixtures("node_project")
def test_generated_types_pass_tsc_for_whole_turns_with_the_packages_of_openai_and_vercel(run_script, tmp_path):
    install, script = re.sub(r"\\\n +", "", TYPESCRIPT).split("\n", 1)
    pins = (ROOT / ".ci" / "programs").read_text("utf-8")
    for package in install.removeprefix("npm install ").split():
        assert re.search(rf" {re.escape(package)}[.@]\d", pins), package
    more = (ROOT / "tests/support/typescript/more.mts").read_text("utf-8")
    example = (ROOT / "examples/http_chat.mts").read_text("utf-8")
    (tmp_path / "app.mts").write_text("".join([example, *read_programs("connect/http.md", "ts"), more]))
    call = {"id": "c1", "type": "function", "function": {"name": "list_teas", "arguments": "{}"}}
    texts = ["Assam and Sencha.", "We have Assam and Sencha."]
    replies = iter([{"content": None, "tool_calls": [call]}, *({"content": text} for text in texts)])
    with models.serving() as model:

        def reply(request):
            body = {"choices": [{"message": {"role": "assistant", "refusal": None, **next(replies)}}]}
            models.written(request, 200, json.dumps(body).encode(), **{"content-type": "application/json"})

        model.says = reply
        printed = run_script(script, OPENAI_BASE_URL=model.url, OPENAI_API_KEY="unused", MODEL="any")
    (shown,) = read_programs("connect/http.md", "text")
    assert shown in printed
    assert model.questions[1] == "Assam, Sencha"
    assert printed.partition(shown)[2].splitlines() == [
        "2 user",
        "Green tea.",
        '["Let me look. ",["stock(Assam)"],false]',
        '["Let me look. ",[],false]',
        '["Let me look. Three tins.",[],false]',
        "unknown,unknown",
        "stored,stored",
        "true",
    ]


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not on the path")
def test_documented_publish_and_audit_requests_work(tmp_path):
    (publish,) = [block for block in read_programs("kafka/publishing.md", "sh") if "/commands" in block]
    (audit,) = re.findall(r"\$ curl(.*)", find_block("privacy/audit.md", "$ curl", "console"), re.DOTALL)
    server = ServerProcess(tmp_path / "data", environment=os.environ | {"MNEMOLOG_MODEL": "hashing"})
    try:
        create = ["tokens", "create", "--tenant", "acme", "--data", str(server.wait_ready().data)]
        for script, roles in [(publish, []), (f"curl{audit}", ["--role", "auditor"])]:
            variables = os.environ | {"MNEMOLOG_URL": server.url, "MNEMOLOG_TOKEN": run_json(*create, *roles)["token"]}
            printed = subprocess.check_output(["/bin/sh", "-ec", script], env=variables, text=True)
    finally:
        server.stop()
    assert "Ann prefers dark mode." in printed
