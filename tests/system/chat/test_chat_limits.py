"""The server's limits apply to the chat route, and its metrics distinguish model failures from server failures."""

import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import httpx
import pytest

from mnemolog.process.server_process import ServerProcess
from tests.support.chat_model import KEY, format_event, serve_chat_model, start_stream
from tests.support.files import find_files
from tests.support.waiting import until

pytestmark = pytest.mark.system
TIMEOUT = 120


@pytest.fixture
def model():
    with serve_chat_model() as served:
        yield served


@pytest.fixture
def serve(model, tmp_path, monkeypatch):
    @contextmanager
    def start(**settings):
        for name, value in {"model": "hashing", "chat_url": model.url, "chat_key": KEY, **settings}.items():
            monkeypatch.setenv(f"MNEMOLOG_{name.upper()}", value)
        process = ServerProcess(tmp_path / "data", "--no-auth")
        try:
            limits = httpx.Limits(max_connections=None)
            with httpx.Client(
                base_url=process.wait_ready().url, timeout=TIMEOUT, limits=limits, trust_env=False
            ) as http:
                yield http, process
        finally:
            process.stop()

    return start


def ask(http, user="ann", *, stream=True):
    body = {"messages": [{"role": "user", "content": "Tea?"}], "stream": stream}
    headers = {"mnemolog-user": user, "mnemolog-conversation": "chat"}
    return http.post("/openai/v1/chat/completions", json=body, headers=headers)


def never_answer(request):
    request.connection.recv(1)


def never_end(request):
    start_stream(request)
    while not threading.Event().wait(0.01):
        request.wfile.write(format_event({"content": "more "}))


def test_an_endless_model_reply_is_cut_off_and_counted_as_a_model_failure(serve, model, tmp_path):
    model.script += [never_end, never_answer, 401, 403]
    with serve(chat_wait="3", log_level="debug") as (http, _):
        last_event = ask(http).text.strip().splitlines()[-1]
        assert "MNEMOLOG_CHAT_WAIT" in json.loads(last_event.removeprefix("data: "))["error"]["message"]
        assert [ask(http, stream=False).status_code for _ in range(3)] == [502, 502, 403]
        ask(http, "{{USER_ID}}")
        expected = {'{result="model-failed"} 3.0', '{result="model-refused"} 1.0', '{result="refused"} 1.0'}
        metrics = http.get("/metrics").text.splitlines()
        assert {line.removeprefix("mnemolog_chat_requests_total") for line in metrics} >= expected
        assert "mnemolog_chat_added_seconds_count 5.0" in metrics
    assert not find_files(tmp_path, KEY.encode())


def test_missing_cache_control_is_counted_and_unreadable_answers_are_logged(serve, model, tmp_path):
    history = [{"role": role, "content": "Tea?"} for role in ("user", "assistant", "user")]
    model.script.append(lambda request: request.reply(b'{"answer": "Green."}'))
    with serve() as (http, _):
        assert ask(http).json() == {"answer": "Green."}
        for fields in ({}, {}, {"cache_control": {"type": "ephemeral"}}):
            headers = {"mnemolog-user": "bob", "mnemolog-conversation": "chat"}
            http.post("/openai/v1/chat/completions", json={"messages": history, **fields}, headers=headers)
        counts = re.findall(r'mnemolog_chat_cache_marks_total{result="(.+)"} (\d+)', http.get("/metrics").text)
    assert dict(counts) == {"unnamed": "2", "marked": "1"}
    assert (tmp_path / "server.log").read_text("utf-8").count("no readable answer") == 1


def test_long_uncached_turns_are_logged_once_for_each_model(serve, model, tmp_path):
    history = [{"role": role, "content": "Tea?"} for role in ("user", "assistant", "user")]
    choices = [{"message": {"role": "assistant", "content": "Green."}, "finish_reason": "stop"}]
    long = {"prompt_tokens": 5_000}
    models = {
        "uncached": (long, {}),
        "also-uncached": (long, {}),
        "short": ({"prompt_tokens": 50}, {}),
        "automatic": (long | {"prompt_tokens_details": {"cached_tokens": 4_000}}, {}),
        "named": (long, {"cache_control": {"type": "ephemeral"}}),
    }
    with serve() as (http, _):
        for name, (usage, fields) in [*models.items()] * 4:
            response = json.dumps({"choices": choices, "usage": usage}).encode()
            model.script.append(lambda request, response=response: request.reply(response))
            headers = {"mnemolog-user": "bob", "mnemolog-conversation": name}
            http.post(
                "/openai/v1/chat/completions", json={"model": name, "messages": history, **fields}, headers=headers
            )

    log = (tmp_path / "server.log").read_text("utf-8")
    assert re.findall(r"the model '(.+)' report no cached", log) == ["uncached", "also-uncached"]


def test_slow_model_calls_do_not_block_other_requests_and_finish_during_shutdown(serve, model):
    may_answer = threading.Event()
    model.script += [lambda _: (may_answer.wait(TIMEOUT), "Green.")[1]] * 60
    with serve() as (http, process), ThreadPoolExecutor(61) as pool:
        waiting = [pool.submit(ask, http, f"person-{number}") for number in range(60)]
        until(lambda: len(model.requests) == 60)
        assert "ed." in ask(http).text
        stopping = pool.submit(process.stop)
        # Answer after the three-second shutdown grace period that applies to other requests.
        threading.Timer(5, may_answer.set).start()
        assert all("[DONE]" in future.result().text for future in waiting)
        stopping.result()
    with serve() as (http, _):
        assert {person["messages"] for person in http.get("/people?limit=100").json()["items"]} == {2}


def test_the_tenant_rate_limit_applies(serve, model):
    with serve(tenant_rate="1", tenant_burst="1") as (http, _), ThreadPoolExecutor(10) as pool:
        statuses = list(pool.map(lambda number: ask(http, f"person-{number}").status_code, range(10)))
    assert set(statuses) == {200, 429}
    assert len(model.requests) == statuses.count(200)
