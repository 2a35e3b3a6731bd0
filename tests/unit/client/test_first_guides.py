"""The programs of the guides for newcomers run as they are printed."""

import json
import re
import shlex
import subprocess
import sys

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from tests.support import models
from tests.support.examples import read_programs, run_program

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


@pytest.mark.parametrize("page", ["concepts.md", "coming-from.md", "importing.md"])
def test_a_program_prints_what_its_comments_say(page, capsys):
    (program,) = read_programs(page)
    run_program(program)
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*\)  # (.*)", program)


def test_the_result_of_get_all_is_imported(tmp_path):
    (tmp_path / "mem0.json").write_text(json.dumps({"results": [{"id": "1", "memory": "Likes tea", "user_id": "ann"}]}))
    (command,) = read_programs("coming-from.md", "sh")
    assert main(shlex.split(command)[1:]) == 0
    with Memory("./memory") as memory:
        assert [entry.text for entry in memory.list(user="ann")] == ["Likes tea"]


def test_the_test_on_the_page_passes(tmp_path):
    (tmp_path / "test_page.py").write_text(*read_programs("testing.md"))
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-q", "test_page.py"]
    assert "1 passed" in subprocess.run(command, capture_output=True, text=True, check=False).stdout


def test_the_web_application_recalls_repeats_and_forgets(monkeypatch):
    pytest.importorskip("openai")
    testclient = pytest.importorskip("fastapi.testclient")
    with models.serving() as model:
        model.says = lambda request: request.reply(b'{"choices": [{"message": {"content": "Noted."}}]}')
        for name, value in {"OPENAI_BASE_URL": model.url, "OPENAI_API_KEY": "unused", "MODEL": "any"}.items():
            monkeypatch.setenv(name, value)
        names = run_program(*read_programs("web-application.md"))
        (typed,) = read_programs("web-application.md", "sh")
        with testclient.TestClient(names["app"], headers={"X-User": "ann"}) as client:
            for path, body in re.findall(r"8000(\S+) .* --json '(.*)'", typed):
                repeats = [client.post(path, json=json.loads(body), headers={"Idempotency-Key": path}) for _ in "ab"]
            assert "My daughter is called Mia." in repeats[0].json()["recalled"]
            assert [message["role"] for message in client.get(path).json()] == ["user", "assistant"]
            assert client.get(path, headers={"X-User": "bob"}).json() == []
            assert [client.delete("/me").status_code for _ in "ab"] == [204, 404]
            client.portal.call(names["memory"].close)
            client.portal.call(names["model"].close)
