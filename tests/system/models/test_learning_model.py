"""Learning with a real model behind llama.cpp's server. It checks the protocol and the guards, not the wording.

Needs `llama-server` on the PATH, and the path of a GGUF file in TEST_CHAT_MODEL; SmolLM2-360M-Instruct is enough.
"""

import os
import shutil
import socket
import subprocess
from contextlib import suppress

import httpx2
import pytest

from mnemolog import Memory
from tests.support.waiting import until

pytestmark = pytest.mark.system
CHAT = [
    ("user", "Hi! I just moved to Lisbon and I work as a nurse."),
    ("assistant", "Welcome! Shall I look for a restaurant? The Bairro Alto has many."),
    ("user", "Yes please. I am allergic to peanuts, and my daughter Mia comes along."),
]


@pytest.fixture
def endpoint(tmp_path):
    program, model = shutil.which("llama-server"), os.environ.get("TEST_CHAT_MODEL")
    if not program or not model:
        pytest.skip("needs llama-server and TEST_CHAT_MODEL")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [program, "-m", model, "--host", "127.0.0.1", "--port", str(port), "-c", "4096", "-np", "1", "-t", "1"]

    def is_ready():
        assert server.poll() is None, (tmp_path / "log").read_text()
        with suppress(httpx2.TransportError):
            return httpx2.get(f"http://127.0.0.1:{port}/health", trust_env=False).is_success

    with (tmp_path / "log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as server:
        try:
            until(is_ready, pause=0.2)
            yield f"http://127.0.0.1:{port}/v1"
        finally:
            server.kill()


def test_small_model_learns_from_the_chat_but_not_from_the_prompt_example(endpoint, tmp_path, monkeypatch):
    for name, value in {"URL": endpoint, "MODEL": "small", "WAIT": "300"}.items():
        monkeypatch.setenv(f"MNEMOLOG_EXTRACT_{name}", value)
    with Memory(tmp_path / "data", model="hashing") as memory:
        talk, idle = memory.conversation("chat", user="ann"), memory.conversation("idle", user="ann")
        said = talk.add_many([{"role": role, "text": text} for role, text in CHAT])
        idle.add("user", "Shall we play, or eat?")
        learned = talk.learn()
        idle.learn()
        stored = " ".join(entry.text for entry in memory.list()).lower()
    assert sum(word in stored for word in ("lisbon", "nurse", "peanut", "mia")) >= 2
    assert not any(word in stored for word in ("axolotl", "kumquat", "marimba", "theremin", "ouagadougou"))
    assert {source for entry in learned.added for source in entry.sources} <= {said[0].id, said[2].id}
    assert 0 < learned.tokens < 4_096
