"""Turns with the real clients of model APIs, and with a real llama.cpp server.

TEST_MODEL_CLIENTS names a Python with `tests/support/model_clients/requirements.txt`, and TEST_LLAMA_SERVER the
program `llama-server`. `.ci/run` installs both. They run with a temporary home and no inherited variable.
"""

import json
import os
import random
import re
import subprocess
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx
import pytest

from mnemolog import Memory
from mnemolog.process.server_process import ServerProcess
from tests.support.model_clients.scripted_apis import ANSWER, serve_apis
from tests.support.model_clients.scripted_calls import CALLS, RESULT, WORDS
from tests.support.sdk.servers import Embedded
from tests.support.waiting import until

ROOT = Path(__file__).parents[3]
PROGRAMS = ROOT / "tests/support/model_clients"
PYTHON = os.environ.get("TEST_MODEL_CLIENTS")
LLAMA_SERVER = os.environ.get("TEST_LLAMA_SERVER")
SHORT = {"max_tokens": 2, "grammar": "root ::= [a-z] [a-z]"}
pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(not PYTHON, reason="TEST_MODEL_CLIENTS names no Python with the clients of model APIs"),
]
OFFLINE = {
    "LITELLM_MODE": "PRODUCTION",  # Stops LiteLLM from reading `.env` files.
    "LITELLM_LOCAL_MODEL_COST_MAP": "True",  # These two stop LiteLLM from downloading its tables.
    "LITELLM_LOCAL_ANTHROPIC_BETA_HEADERS": "True",
    "HF_HUB_OFFLINE": "1",
}
LENIENT = "{% for message in messages %}<{{ message.role }}>{{ message.content }}\n{% endfor %}<assistant>"
# Roles must alternate, as in the Gemma and Mistral chat templates.
STRICT = (
    "{% for message in (messages[1:] if messages[0].role == 'system' else messages) %}"
    "{% if message.role != ['user', 'assistant'][loop.index0 % 2] %}{{ raise_exception('roles must alternate') }}"
    "{% endif %}{% endfor %}" + LENIENT
)
CALL = {"id": "c1", "type": "function", "function": {"name": "look", "arguments": "{}"}}


def run_program(name, home, *arguments):
    environment = {"HOME": str(home), "PYTHONPATH": str(ROOT), **OFFLINE}
    command = [PYTHON, PROGRAMS / name, *arguments]
    process = subprocess.run(command, cwd=home, env=environment, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr


def test_replies_from_the_real_clients_are_stored_as_the_user_saw_them(tmp_path):
    with Embedded(tmp_path, tmp_path).serve(model="hashing") as server, serve_apis() as (url, requests):
        token = server.operate("tokens", "create")["token"]
        run_program("finish_turns.py", tmp_path, server.url, token, url)
    texts = json.loads((tmp_path / "texts.json").read_text())
    assert len(texts) == 7
    assert texts == {client: [ANSWER] * max(len(stored), 5) for client, stored in texts.items()}
    for request in map(json.dumps, requests):
        assert (request.count("Be brief."), request.count("Welcome!"), request.count("What is my word?")) == (1, 1, 1)


def test_a_tool_loop_with_each_real_client_is_stored_and_the_next_turn_has_its_results(tmp_path):
    with Embedded(tmp_path, tmp_path).serve(model="hashing") as server, serve_apis() as (url, requests):
        token = server.operate("tokens", "create")["token"]
        run_program("run_tool_loops.py", tmp_path, server.url, token, url)
        names = json.loads((tmp_path / "loops.json").read_text())
        with Memory(server.url, token=token) as memory:
            transcripts = {name: memory.conversation(name, user=name).messages() for name in names}
    assert len(transcripts) == 19
    results = [f"{RESULT}-1", f"{RESULT}-2"]
    for name, messages in transcripts.items():
        texts = ["Where are my orders?", WORDS, *results, ANSWER, "What were the numbers?", ANSWER]
        assert [message.text for message in messages] == texts, name
        has_ids = not name.startswith(("google", "ollama"))
        calls = [(call.id, call.name, json.loads(call.arguments)) for message in messages for call in message.calls]
        assert calls == [(call_id if has_ids else "", *call) for call_id, *call in CALLS], name
        assert "Be brief." not in json.dumps([message.metadata for message in messages]), name
    following = [request for request in map(json.dumps, requests) if "What were the numbers?" in request]
    assert [[request.count(result) for result in results] for request in following] == [[1, 1]] * len(names)


@contextmanager
def serve_model(home, template):
    """Yield a function that sends a prompt to llama.cpp."""
    with start_llama_cpp(home, template) as url, httpx.Client(base_url=url, trust_env=False, timeout=60) as http:
        yield lambda messages, **more: http.post("/v1/chat/completions", json={"messages": messages, **SHORT, **more})


@contextmanager
def start_llama_cpp(home, template):
    """Yield the address of a llama.cpp server with a tiny model."""
    run_program("tiny_model.py", home, "tiny.gguf")
    options = ["--offline", "--host", "127.0.0.1", "--port", "0", "--threads", "1", "--parallel", "1"]
    command = [LLAMA_SERVER, "--model", "tiny.gguf", "--jinja", "--chat-template", template, *options]
    log = home / "llama.log"
    with (
        log.open("wb") as output,
        subprocess.Popen(command, cwd=home, env={"HOME": str(home)}, stdout=output, stderr=output) as process,
    ):

        def find_address():
            text = log.read_text(errors="replace")
            assert process.poll() is None, text
            return re.search(r"listening on (http://127\.0\.0\.1:\d+)", text)

        try:
            yield until(find_address)[1]
        finally:
            process.kill()


@pytest.mark.skipif(not LLAMA_SERVER, reason="TEST_LLAMA_SERVER names no llama.cpp server")
@pytest.mark.parametrize("template", [STRICT, LENIENT], ids=["strict", "lenient"])
def test_llama_cpp_accepts_every_request_of_a_long_messy_chat(template, tmp_path):
    dice = random.Random(1)
    habits = ["answer", "stream", "leave", "leave", "call", "note", "regenerate", "delete"] * 5
    dice.shuffle(habits)
    with serve_model(tmp_path, template) as ask, Memory(":memory:", model="hashing") as memory:
        refusal = ask([{"role": "user", "content": "Hello"}, {"role": "user", "content": "Anybody?"}])
        assert ("roles must alternate" in refusal.text) == (template == STRICT)
        memory.add("Ann has a cat.", user="ann", pinned=True)
        talk = memory.conversation("chat", user="ann")
        talk.add("assistant", "Hello! How can I help?")

        def answer(turn, *, stream=False):
            assert "Ann has a cat." in turn.system
            response = ask(turn.messages, stream=stream)
            assert response.status_code == 200, (response.text, turn.messages)
            chunks = [json.loads(line) for line in re.findall(r"^data: ({.*})$", response.text, re.MULTILINE)]
            message = turn.finish(chunks if stream else response.json())
            assert re.fullmatch("[a-z]{2}", message.text)
            return message

        for number, habit in enumerate(habits):
            question = f"What about number {number}?"
            content = question if number % 3 else [{"type": "text", "text": question}]
            turn = talk.begin_turn(content, instructions="Be brief.", recent=dice.choice([1, 3, 10, 25]), budget=200)
            if habit == "leave":
                continue
            if habit == "call":
                turn.finish({"role": "assistant", "content": dice.choice([None, "I will look."]), "tool_calls": [CALL]})
                talk.add_many([{"role": "tool", "tool_call_id": "c1", "content": "42"}])
            message = answer(turn, stream=habit == "stream")
            if habit == "note":
                talk.add("system", "Ann has opened another page.")
            elif habit == "regenerate":
                answer(talk.regenerate(message.id, instructions="Be brief."))
            elif habit == "delete":
                talk.delete_message(turn.question.id)


@pytest.mark.skipif(not LLAMA_SERVER, reason="TEST_LLAMA_SERVER names no llama.cpp server")
def test_llama_cpp_accepts_prompts_with_tool_calls_truncation_and_dates(tmp_path):
    dice = random.Random(2)
    habits = [
        "answer",
        "leave",
        "call",
        "call",
        "unfinished call",
        "long",
        "pending",
        "edit",
        "regenerate",
        "delete",
    ] * 4
    dice.shuffle(habits)
    now = datetime.now(UTC)
    with serve_model(tmp_path, STRICT) as ask, Memory(":memory:", model="hashing") as memory:
        memory.add("Ann has a cat.", user="ann", pinned=True)
        talk = memory.conversation("chat", user="ann")
        talk.add("assistant", "Hello! How can I help?", created=now - timedelta(days=9))
        talk.add("user", "I plan a trip.", created=now - timedelta(days=9))
        prompts = []

        def answer(turn):
            response = ask(turn.messages)
            assert response.status_code == 200, (response.text, turn.messages)
            prompts.append(json.dumps(turn.messages, ensure_ascii=False))
            return response.json()

        for number, habit in enumerate(habits):
            options = {"instructions": "Be brief.", "budget": 200, "window": dice.choice([256, 400, 700])}
            question = f"What about number {number}?" + " It is a long story." * 100 * (habit == "long")
            content = question if number % 3 else [{"type": "text", "text": question}]
            turn = talk.begin_turn(content, pending=habit == "pending", **options)
            if habit == "edit":
                turn = talk.begin_turn(f"No, number {number + 1}.", edits=turn.question.id, **options)
            reply = answer(turn)
            if habit.endswith("call"):
                turn.finish({"role": "assistant", "content": dice.choice([None, "I will look."]), "tool_calls": [CALL]})
            if habit == "call":
                talk.add_results(turn, {"c1": RESULT + " and so on" * dice.choice([0, 200])})
            if habit in {"leave", "pending", "unfinished call"}:
                continue
            message = turn.finish(reply)
            if habit == "regenerate":
                again = talk.regenerate(message.id, **options)
                again.finish(answer(again))
            elif habit == "delete":
                talk.delete_message(turn.question.id)
    assert all("I plan a trip." in prompt and f"[{now - timedelta(days=9):%Y-%m-%d}]" in prompt for prompt in prompts)
    assert any(RESULT in prompt for prompt in prompts)
    assert any(0 < prompt.count("It is a long story.") < 90 for prompt in prompts)


@pytest.mark.skipif(not LLAMA_SERVER, reason="TEST_LLAMA_SERVER names no llama.cpp server")
def test_llama_cpp_answers_through_the_chat_route(tmp_path):
    with start_llama_cpp(tmp_path, STRICT) as url:
        settings = {"MNEMOLOG_MODEL": "hashing", "MNEMOLOG_CHAT_URL": f"{url}/v1"}
        server = ServerProcess(tmp_path / "data", "--no-auth", environment=os.environ | settings)
        try:
            headers = {"mnemolog-user": "ann", "mnemolog-conversation": "chat"}
            with httpx.Client(base_url=server.wait_ready().url, headers=headers, trust_env=False, timeout=60) as http:
                assert http.get("/openai/v1/models").json()["data"]
                assert http.post("/memories", json={"text": "Likes tea.", "pinned": True}).is_success
                history = [{"role": "user", "content": "Tea?"}]
                whole = http.post("/openai/v1/chat/completions", json={"messages": history, **SHORT}).json()
                history += [whole["choices"][0]["message"], {"role": "user", "content": "Cake?"}]
                stream = http.post("/openai/v1/chat/completions", json={"messages": history, "stream": True, **SHORT})
                stored = http.get("/conversations/chat/messages").json()["items"]
        finally:
            server.stop()
    streamed = "".join(re.findall(r'"content":"([a-z]+)"', stream.text))
    assert [message["text"] for message in stored] == [*(message["content"] for message in history), streamed]
    assert all(message["given"] for message in stored[1::2])
