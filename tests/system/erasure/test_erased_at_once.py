"""Guarantee 7 on a running server: once an erasure is acknowledged, no route returns the erased text."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx
import pytest

from mnemolog.process.server_process import ServerProcess
from tests.support.files import find_files
from tests.support.waiting import until

pytestmark = pytest.mark.system
MANY = 2_500
SECRET = "takes insulin twice a day"
ASKED = "does ann have diabetes"
"""A query sent before the erasure. Later searches are recorded too, so they must use different text."""
ANN = {"agentID": "planner", "invokerID": "ann"}
_AT_ONCE = 500


@pytest.fixture
def asked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[httpx.Client]:
    """Return a client for a server that uses the hashing embedder and records search queries."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_USAGE", "queries")
    server = ServerProcess(tmp_path / "data", "--no-auth")
    with httpx.Client(base_url=server.wait_ready().url, trust_env=False, timeout=60) as client:
        yield client
    server.stop()


def questions(memory: str, before: str) -> list[tuple[str, str, dict[str, Any]]]:
    """Return a request for each route that can expose an owner's text."""
    audit = {"agent": "planner", "user": "ann"}
    search = {**ANN, "query": "health of the user", "threshold": 0.0}
    lists = {"$filter": "agentID eq 'planner'", "$top": 50}
    return [
        ("GET", "/audit/history", {"params": audit}),
        ("GET", "/audit/history", {"params": {"stream": memory}}),
        ("GET", "/audit/state", {"params": {**audit, "as_of": before}}),
        ("GET", "/audit/state", {"params": {"as_of": before}}),
        ("POST", "/audit/search", {"json": {**audit, "query": search["query"], "threshold": 0.0, "as_of": before}}),
        ("GET", "/audit/usage", {"params": {"before": before}}),
        ("GET", "/v1/memories", {"params": lists}),
        ("GET", f"/v1/memories({memory})", {}),
        ("POST", "/v1/memories/search", {"json": search}),
        ("GET", "/v1/messages", {"params": lists}),
    ]


def test_guarantee_7_no_route_returns_erased_text_after_the_erasure_is_acknowledged(
    asked: httpx.Client, tmp_path: Path
) -> None:
    """An auditor polls every route while 2,500 memories are erased, until the data is gone from disk."""
    for start in range(0, MANY, _AT_ONCE):
        commands = [
            {
                "specversion": "1.0", "id": f"c-{n}", "source": "/test", "type": "memory.add-memory.v1",
                "data": {"target": {"agent": "planner", "invoker": "ann"}, "parts": [{"content": f"{SECRET}, {n}"}]},
            }
            for n in range(start, start + _AT_ONCE)
        ]  # fmt: skip
        sent = asked.post(
            "/commands", content=json.dumps(commands), headers={"content-type": "application/cloudevents-batch+json"}
        )
        assert sent.status_code < 300, sent.text
    memory = asked.post("/v1/memories", json={**ANN, "content": SECRET}).json()["id"]
    asked.post("/v1/messages", json={**ANN, "messageGroup": "g", "role": "USER", "content": SECRET})
    asked.post("/v1/memories/search", json={**ANN, "query": ASKED, "threshold": 0.0})
    before = asked.get(f"/v1/memories({memory})").json()["createTimestamp"]
    assert all(SECRET in asked.request(method, path, **how).text for method, path, how in questions(memory, before)[:5])

    answered = threading.Event()
    stop = threading.Event()
    shown: list[str] = []
    rounds = 0

    def ask(method: str, path: str, how: dict[str, Any]) -> None:
        nonlocal rounds
        while not stop.is_set():
            late = answered.is_set()
            text = asked.request(method, path, **how).text
            rounds += late
            if late and (SECRET in text or ASKED in text):
                shown.append(f"{path} {how}")

    with ThreadPoolExecutor(12) as pool:
        asking = [pool.submit(ask, *question) for question in questions(memory, before)]
        assert asked.post("/v1/admin/erasures", json={"kind": "owner", **ANN}).status_code == 202
        answered.set()
        try:
            until(lambda: shown or not find_files(tmp_path / "data", SECRET.encode()), 0.2, timeout=120)
        finally:
            stop.set()
        for one in asking:
            one.result()
    assert not shown
    assert rounds > len(asking), "each route was asked again after the answer"
    assert not find_files(tmp_path / "data", SECRET.encode())
