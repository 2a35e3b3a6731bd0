"""`docs/tutorial.md`: its programs run as printed, with OpenAI's client and a scripted server."""

import io
import json
import re
import sqlite3
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.support.files import find_files
from tests.support.turns import call_tool, list_standing

pytestmark = pytest.mark.unit
PAGE = (Path(__file__).parents[3] / "docs" / "tutorial.md").read_text("utf-8")
DAY = re.compile(r"(?:\w+day, )?\d{4}-\d\d-\d\d")
ANSWERS = ["What a lovely name!", "Mia.", "It is in Oslo.", "Yes.", "Yes, you can."]
CALL = call_tool("c1")


@pytest.fixture
def prompts(monkeypatch):
    """Serve chat completions, and return the messages of the requests."""
    seen, replies = [], iter([*ANSWERS[:2], CALL, *ANSWERS[2:]])

    class Model(BaseHTTPRequestHandler):
        def do_POST(self):
            request = json.loads(self.rfile.read(int(self.headers["content-length"])))
            seen.append(request["messages"])
            media_type, reply = "application/json", next(replies)
            body = json.dumps({"choices": [{"message": reply if reply is CALL else {"content": reply}}]})
            if request.get("stream"):
                chunks = (json.dumps({"choices": [{"delta": {"content": letter}}]}) for letter in reply)
                media_type, body = "text/event-stream", "".join(f"data: {chunk}\n\n" for chunk in chunks)
            self.send_response(200)
            self.send_header("content-type", media_type)
            self.end_headers()
            self.wfile.write(body.encode())

    with HTTPServer(("127.0.0.1", 0), Model) as server:
        threading.Thread(target=server.serve_forever).start()
        monkeypatch.setenv("OPENAI_BASE_URL", f"http://127.0.0.1:{server.server_port}/v1")
        yield seen
        server.shutdown()


def test_the_chat_remembers_and_forgetting_leaves_no_vector(prompts, tmp_path, monkeypatch, capsys):
    pytest.importorskip("openai")
    monkeypatch.chdir(tmp_path)
    for name, value in {"MNEMOLOG_MODEL": "hashing", "MODEL": "any", "OPENAI_API_KEY": "unused"}.items():
        monkeypatch.setenv(name, value)
    chat, use_tool, edit, forget = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    for typed in re.findall(r'echo "(.*)" \|', PAGE):
        monkeypatch.setattr("sys.stdin", io.StringIO(typed))
        exec(chat, {})  # noqa: S102 -- the page's own
    (shown,) = re.findall(r"```text\n(.*?)\n```", PAGE, re.DOTALL)
    assert DAY.sub("", shown) == DAY.sub("", prompts[1][-1]["content"])
    exec(use_tool, {})  # noqa: S102
    assert [message["role"] for message in prompts[-1]] == ["user", "assistant", "tool"]
    exec(edit, {})  # noqa: S102
    assert "Oslo" not in str(prompts[-2:])
    with Memory("memory") as memory:
        assert list_standing(memory.conversation("shop", user="ann")) == ["Can I cancel?", "Yes, you can."]

    with closing(sqlite3.connect(next(tmp_path.glob("memory/*.db")))) as database:
        vectors = [value for (value,) in database.execute("SELECT value FROM view_attachments WHERE name = 'vector'")]
    assert vectors
    exec(forget, {})  # noqa: S102
    assert capsys.readouterr().out.splitlines() == [*ANSWERS, "Mia."]
    assert not find_files(tmp_path, b"called Mia", *vectors)
