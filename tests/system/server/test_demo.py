"""`mnemolog demo` runs against an existing deployment without leaving or removing any data."""

import json
import re
import subprocess
import sys

import pytest

from mnemolog import Memory
from mnemolog.process.server_process import ServerProcess, run, run_json
from tests.support.erasure import judge
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = pytest.mark.system
WORDS = [b"peanuts", b"order-7", b"lives in Oslo", b"Where is my order", b"Customer support", b"Wolves hunt deer"]
FAILING_DEMO = """
import sys
from mnemolog.cli import main
from mnemolog.cli.demo.story import Story
Story.show_past = lambda *_: sys.exit(3)
main.main(sys.argv[1:])
"""


def test_the_demo_runs_on_a_folder(monkeypatch):
    monkeypatch.delenv("MNEMOLOG_MODEL", raising=False)

    _, numbers, conflict, recall, crash, past, erasure, sdks = re.split(r"\n\d\. ", run("demo"))[1:]

    assert re.findall(r"(\d)  (\w+)", numbers) == [("0", "user"), ("1", "assistant"), ("2", "tool"), ("3", "assistant")]
    assert 'event 0: order.shipped {"parcel": "ZX81"}' in numbers
    assert re.search(r"Narvik: rejected, because .*version 2\b.*version 1\b", conflict)
    assert "- My daughter is allergic" in recall
    assert crash.count("2 memories, and 4 messages") == 2
    assert '"content":"Ann lives in Oslo."' in past
    assert (erasure.count("tombstone "), "Oslo" in erasure) == (2, False)
    assert "finds 'Clouds block sunlight'" in sdks


@pytest.mark.parametrize(
    ("program", "code"), [(["-m", "mnemolog.runtime.cli"], 0), (["-c", FAILING_DEMO], 3)], ids=["whole", "failing"]
)
def test_demo_leaves_no_trace_in_an_existing_folder(tmp_path, monkeypatch, request, program, code):
    data = tmp_path / "data"
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_DATA", str(data))
    own = run_json("tokens", "create", "--tenant", "acme")
    server = ServerProcess(data)
    request.addfinalizer(server.stop)

    with Memory(server.wait_ready().url, token=own["token"]) as memory:
        memory.add("Ann likes tea.", user="ann")
        command = [sys.executable, *program, "demo", "--to", server.url]
        demo = subprocess.run(command, capture_output=True, text=True, check=False)
        assert demo.returncode == code, demo.stderr
        assert "peanuts" in demo.stdout
        assert [one.text for one in memory.list(user="ann")] == ["Ann likes tea."]

    assert [token["id"] for token in run_json("tokens", "list")] == [own["id"]]
    assert run_json("clients", "list") == []
    assert run("people", "list").startswith("ann: 1 memory")  # it needs no --tenant
    until(lambda: not judge.search_files(data, WORDS), pause=0.5)


def test_the_demo_leaves_nothing_in_the_views_on_kafka(kafka, redis, tmp_path):
    with Stack(kafka.topics(2), redis.url, tmp_path, write_wait=60, search_wait=60) as stack:
        worker, gateway = stack.start("worker", "all"), stack.start("serve")
        worker.wait_ready()

        output = stack.run("demo", "--to", str(gateway.wait_ready().http.base_url))

        assert "stores 3 memories" in output
        assert [json.loads(stack.run(kind, "list", "--json")) for kind in ("tokens", "clients")] == [[], []]
        until(lambda: not judge.search_redis(redis.url, WORDS), pause=0.5)
