"""The guides whose programs need pytest or a language model run as they are printed."""

import json
import re
import subprocess
import sys

import pytest

from tests.support import models
from tests.support.examples import read_programs, run_program

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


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
            recalled = []
            for path, user, body in re.findall(r"8000(\S+) -H 'X-User: (\w+)' \\\n +--json '(.*)'", typed):
                headers = {"X-User": user, "Idempotency-Key": path}
                first, _ = (client.post(path, json=json.loads(body), headers=headers) for _ in "ab")
                recalled.append("My daughter is called Mia." in first.json()["recalled"])
            assert recalled == [False, True, False]
            assert [message["role"] for message in client.get(path).json()] == ["user", "assistant"]
            assert client.get("/chats/monday", headers={"X-User": "bob"}).json() == []
            message = f"{path}/messages/{client.get(path).json()[-1]['id']}"
            assert [client.delete(message, headers={"X-User": name}).status_code for name in ("bob", "ann")] == [
                404,
                204,
            ]
            client.post(path, json={"question": "Hello"}, headers={"X-User": "joanna"})
            assert [text in client.get("/me").text for text in ("called Mia", "joanna")] == [True, False]
            assert [client.delete("/me").status_code for _ in "ab"] == [204, 204]
            assert "joanna" not in client.get("/me").text + client.delete("/me").text
            client.portal.call(names["memory"].close)
            client.portal.call(names["model"].close)
