"""`docs/http.md` as typed: curl, and a TypeScript program with types from `/openapi.json`."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from mnemolog.process.server_process import ServerProcess, run_json
from tests.support.examples import fill_in, read_programs

pytestmark = pytest.mark.system
PAGE = (Path(__file__).parents[2] / "docs" / "http.md").read_text("utf-8")


@pytest.mark.skipif(not (shutil.which("npm") and shutil.which("curl")), reason="npm or curl is not on the path")
def test_the_page_works_as_typed(tmp_path):
    *commands, program = re.findall(r"```(?:sh|ts)\n(.*?)```", PAGE, re.DOTALL)
    (tmp_path / "app.mts").write_text(program)
    (tmp_path / "package.json").write_text("{}")
    server = ServerProcess(tmp_path / "data", environment=os.environ | {"MNEMOLOG_MODEL": "hashing"})
    try:
        token = run_json("tokens", "create", "--tenant", "acme", "--data", str(server.wait_ready().data))["token"]
        variables = os.environ | {"MNEMOLOG_URL": server.url, "MNEMOLOG_TOKEN": token, "npm_config_audit": "false"}
        done = subprocess.run(
            ["/bin/sh", "-ec", "".join(commands)],
            cwd=tmp_path,
            env=variables,
            capture_output=True,
            text=True,
            check=False,
        )
    finally:
        server.stop()
    assert done.returncode == 0, done.stdout + done.stderr
    assert '"score"' in done.stdout
    assert done.stdout.count("Ann likes tea.") >= 3  # added, found and listed
    assert "My cat is called Tom.\\n" in done.stdout  # a line of the context
    assert "did you mean `user`?" in done.stdout
    assert "Ann prefers dark mode. ui\n" in done.stdout
    assert done.stdout.count("Ann prefers dark mode.") == 2
    assert done.stdout.endswith("[ 'ann' ]\n")


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not on the path")
def test_the_requests_of_other_pages_publish_and_audit(tmp_path):
    (publish,) = [block for block in read_programs("publishing.md", "sh") if block.startswith("curl")]
    (audit,) = [block.partition("$ curl")[2] for block in read_programs("audit.md", "console")]
    server = ServerProcess(tmp_path / "data", environment=os.environ | {"MNEMOLOG_MODEL": "hashing"})
    try:
        create = ["tokens", "create", "--tenant", "acme", "--data", str(server.wait_ready().data)]
        publish = fill_in(publish, {"http://127.0.0.1:8080": server.url})
        for script, roles in [(publish, []), (f"curl{audit}", ["--role", "auditor"])]:
            variables = os.environ | {"MNEMOLOG_URL": server.url, "MNEMOLOG_TOKEN": run_json(*create, *roles)["token"]}
            printed = subprocess.check_output(["/bin/sh", "-ec", script], env=variables, text=True)
    finally:
        server.stop()
    assert "Ann prefers dark mode." in printed
