"""An embeddings endpoint that fails only for searches appears in the log, the health check and the metrics."""

import json
import threading

import httpx
import pytest

from mnemolog import Memory
from tests.support.served_folder import serve_folder
from tests.support.waiting import until
from tests.support.web import served

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(("failure", "reason"), [("error", "status 500"), ("silence", "did not respond within 1 s")])
def test_a_failing_endpoint_is_noticed_from_a_search_and_its_recovery_without_one(tmp_path, caplog, failure, reason):
    working = threading.Event()
    working.set()

    def embed(request):
        inputs = json.loads(request.said())["input"]
        if working.wait(60 if failure == "silence" else 0):
            request.reply(json.dumps({"data": [{"embedding": [1.0, len(text)]} for text in inputs]}).encode())
        else:
            request.reply(b"{}", status=500)

    with (
        served(embed) as endpoint,
        serve_folder(tmp_path, model="api:mini", embed_url=endpoint, search_wait=1) as url,
        Memory(url) as memory,
    ):

        def read_state():
            health = httpx.get(f"{url}/health/ready")
            metrics = httpx.get(f"{url}/metrics").text
            return health.status_code, health.json().get("reasons", {}), "mnemolog_search_failing 1.0" in metrics

        memory.add("Likes tea.", user="ann")
        memory.wait_indexed(user="ann")
        until(lambda: read_state() == (200, {}, False))

        working.clear()
        try:
            assert memory.search("my secret question", user="ann").missing
            until(lambda: reason in read_state()[1].get("search", ""))
            assert read_state()[::2] == (200, True)
            assert "searches can only use keywords" in caplog.text
            assert "secret" not in caplog.text
        finally:
            working.set()
        until(lambda: read_state() == (200, {}, False))
