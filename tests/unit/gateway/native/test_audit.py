"""The `/audit` routes, which show auditors their own tenant's history."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import pytest

from mnemolog.audit.fact_index import FactIndex
from mnemolog.audit.log_reader import Facts
from mnemolog.audit.service import LogAudits
from mnemolog.domain.ports.audit import AuditQuestion
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.streams import name_singleton
from mnemolog.domain.values.times import to_text
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.projections.projector import project
from mnemolog.service.services import Services
from tests.support.audit.routes import got, served
from tests.support.gateway_fakes import API_TOKEN
from tests.support.given import NOON
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_memory, create_client, delete_memory, set_retention, update_memory

pytestmark = pytest.mark.unit


@pytest.fixture
def pipeline() -> Pipeline:
    """Return two partitions with an updated memory, an erased memory, and another tenant's memory."""
    pipeline = Pipeline(2)
    pipeline.memory = pipeline.say(add_memory("likes tea in the morning"))  # type: ignore[attr-defined]
    pipeline.say(update_memory(pipeline.memory, content="likes coffee at night"))  # type: ignore[attr-defined]
    pipeline.gone = pipeline.say(add_memory("a secret"))  # type: ignore[attr-defined]
    pipeline.say(delete_memory(pipeline.gone))  # type: ignore[attr-defined]
    pipeline.other = pipeline.say(add_memory("of bolt"), tenant="bolt")  # type: ignore[attr-defined]
    pipeline.say(create_client(), set_retention(memory_days=3))
    pipeline.project()
    for partition in range(2):
        pipeline.log.compact(partition, nulls=True)
    return pipeline


def test_the_history_of_a_memory_an_owner_and_a_command_is_served(pipeline: Any) -> None:
    server = served(pipeline)
    first, second = got(server, "history", stream=pipeline.memory)["entries"]
    assert (first["what"], second["changes"][0]["after"]) == ("memory-added", "likes coffee at night")
    owner = got(server, "history", agent="bot", user="ann")
    assert [entry["what"] for entry in owner["entries"]] == ["memory-added", "memory-updated"]
    assert owner["unknownStreams"] == 1
    (done,) = got(server, "history", command="command-2")["entries"]
    assert done["changes"] == [
        {"field": "content", "before": "likes tea in the morning", "after": "likes coffee at night"}
    ]
    gone, erased = got(server, "history", stream=pipeline.gone)["entries"]
    assert (gone["erased"]["command"], erased["took"]) == ("command-4", 1)


def test_audit_state_and_search_can_be_queried_as_of_a_past_time(pipeline: Any) -> None:
    server = served(pipeline)
    then = to_text(NOON + 3_000)
    state = got(server, "state", agent="bot", user="ann", as_of=to_text(NOON + 1_000))
    assert [row["content"] for row in state["rows"]] == ["likes tea in the morning"]
    query = {"agent": "bot", "user": "ann", "query": "likes tea in the morning", "threshold": 0.9}
    early = server.sap("POST", "/audit/search", json=query | {"as_of": to_text(NOON + 1_000)}).json()
    assert [(hit["id"], round(hit["similarity"], 3)) for hit in early["value"]] == [(pipeline.memory, 1.0)]
    assert early["model"] == HashingEmbedder().model
    late = server.sap("POST", "/audit/search", json=query | {"as_of": then}).json()
    assert late["value"] == []
    assert [lost["stream"] for lost in late["erased"]] == [f"acme/memory/{pipeline.gone}"]
    everything = got(server, "state", as_of="2100-01-01")
    assert {row["kind"] for row in everything["rows"]} == {"memory", "client", "policy"}
    assert "sha256" not in str(everything)


def test_a_search_of_the_past_finds_an_identical_text_at_the_highest_threshold() -> None:
    """Rounding can make a text's similarity to itself slightly less than 1."""
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("Trains cross bridges"))
    pipeline.say(add_memory("Trains cross rivers"))
    query = {"agent": "bot", "user": "ann", "query": "Trains cross bridges", "threshold": 1.0}
    found = served(pipeline).sap("POST", "/audit/search", json=query | {"as_of": to_text(NOON + 9_000)}).json()
    assert [hit["id"] for hit in found["value"]] == [memory]


def test_audit_routes_need_the_auditor_role(pipeline: Any) -> None:
    plain = served(pipeline, roles=())
    token = {"authorization": f"Token {API_TOKEN}"}
    for path in ("/audit/history?stream=x", "/audit/state?as_of=2026-01-01"):
        assert plain.sap("GET", path).status_code == 403
        assert plain.send("GET", path, headers=token).status_code == 403
        assert plain.send("GET", path).status_code == 401
    assert plain.sap("POST", "/audit/search", json={}).status_code in {400, 403}
    assert served(pipeline).sap("GET", f"/audit/history?stream={pipeline.memory}").status_code == 200
    assert served(pipeline).send("GET", f"/audit/history?stream={pipeline.memory}", headers=token).status_code == 403


def test_guarantee_8_an_auditor_sees_only_their_own_tenant(pipeline: Any) -> None:
    server = served(pipeline, tenant="bolt")
    assert [row["content"] for row in got(server, "state", as_of="2100-01-01")["rows"]] == ["of bolt"]
    names = [pipeline.memory, pipeline.gone, f"acme/memory/{pipeline.memory}", name_singleton("acme", "access")]
    for name in names:
        assert got(server, "history", stream=name)["entries"] == []
        assert got(server, "state", stream=name, as_of="2100-01-01") == {"rows": [], "erased": [], "unknown": True}
    assert got(server, "history", command="command-2")["entries"] == []
    owner = got(server, "history", agent="bot", user="ann")
    assert [entry["stream"] for entry in owner["entries"]] == [f"bolt/memory/{pipeline.other}"]
    assert owner["unknownStreams"] == 0


@pytest.mark.parametrize(
    "path",
    [
        "/audit/history",
        "/audit/history?agent=bot",
        "/audit/history?stream=x&command=y",
        "/audit/state",
        "/audit/state?as_of=yesterday",
        "/audit/state?as_of=2026-01-01&command=y",
    ],
)
def test_guarantee_10_a_malformed_audit_query_returns_400(pipeline: Any, path: str) -> None:
    response = served(pipeline).sap("GET", path)
    assert response.status_code == 400
    assert response.json()["detail"]


def test_an_ndjson_response_reports_progress_before_the_result(pipeline: Any) -> None:
    server = served(pipeline)
    accept = {"accept": "application/x-ndjson"}
    query = {"agent": "bot", "user": "ann", "query": "a cup of tea", "as_of": to_text(NOON + 1_500)}

    def lines(method: str, path: str, **request: Any) -> list[Any]:
        response = server.sap(method, f"/audit/{path}", headers=accept, **request)
        assert (response.status_code, response.headers["content-type"]) == (200, "application/x-ndjson")
        return [json.loads(text) for text in response.text.splitlines()]

    *before, last = lines("POST", "search", json=query | {"threshold": 0.0})
    assert last == {"result": server.sap("POST", "/audit/search", json=query | {"threshold": 0.0}).json()}
    assert {"progress": {"what": "embedding", "done": 1, "of": 1}} in before
    assert lines("GET", "state", params={"as_of": "soon"})[-1]["error"]["status"] == 400


@pytest.mark.parametrize(("error", "code"), [(Unavailable("the log is away"), "503"), (KeyError("a secret"), "500")])
def test_a_failed_ndjson_audit_ends_with_the_same_error_as_a_plain_request(pipeline, monkeypatch, error, code):
    async def fail(*_):
        raise error

    monkeypatch.setattr(Services, "start", fail)
    server = served(pipeline)
    question = {"stream": pipeline.memory}
    response = server.sap("GET", "/audit/history", headers={"accept": "application/x-ndjson"}, params=question)
    assert response.json()["error"]["status"] == int(code)
    assert response.json()["error"] == server.sap("GET", "/audit/history", params=question).json()


def test_guarantee_8_audit_progress_reveals_nothing_of_other_tenants(pipeline: Any) -> None:
    """Progress is a percentage, because a count of facts would reveal other tenants' activity."""
    pipeline.say(*(add_memory(f"of bolt {n}", invoker=f"{n}") for n in range(140)), tenant="bolt")
    accept = {"accept": "application/x-ndjson"}
    body = served(pipeline).sap("GET", "/audit/history", headers=accept, params={"stream": pipeline.memory}).text
    steps = [step["progress"] for step in map(json.loads, body.splitlines()) if "progress" in step]
    assert steps
    assert all(step["of"] == 100 and step["done"] <= 100 for step in steps)


class RecordingEmbedder(HashingEmbedder):
    def __init__(self) -> None:
        super().__init__()
        self.texts: list[str] = []

    def embed(self, texts: Sequence[str]) -> Any:
        self.texts += texts
        return super().embed(texts)


def test_historical_searches_embed_each_text_only_once() -> None:
    """Vectors are cached, so a second search embeds only the query."""
    pipeline = Pipeline()
    for text in ("likes tea", "likes tea", "likes cats"):
        pipeline.say(add_memory(text))

    @asynccontextmanager
    async def open_log() -> AsyncIterator[Facts]:
        yield pipeline.log

    embedder = RecordingEmbedder()
    audits = LogAudits(open_log, FactIndex(pipeline.store, pipeline.partitions), project, embedder)

    async def search() -> Any:
        return await audits.search(Scope("acme", "bot", "ann"), "who likes tea", 0.0, 10, to_text(NOON + 9_000))

    async def twice() -> None:
        assert await search() == await search()

    asyncio.run(twice())
    assert sorted(embedder.texts) == ["likes cats", "likes tea", "who likes tea", "who likes tea"]


def test_abandoned_audits_do_not_block_other_tenants(pipeline: Pipeline) -> None:
    """Each tenant's audits share a single thread."""
    started: list[None] = []
    first, release = threading.Event(), threading.Event()

    @asynccontextmanager
    async def open_log() -> AsyncIterator[Facts]:
        started.append(None)
        if not first.is_set():
            first.set()
            release.wait(20)
        yield pipeline.log

    audits = LogAudits(open_log, FactIndex(pipeline.store, pipeline.partitions), project, HashingEmbedder())

    async def scenario() -> None:
        tasks = [asyncio.create_task(audits.history(AuditQuestion("acme", stream="x"))) for _ in range(40)]
        assert await asyncio.to_thread(first.wait, 20)
        for task in tasks[:-1]:
            task.cancel()
        assert await audits.history(AuditQuestion("bolt", stream="x"))
        assert await asyncio.to_thread(len, started) == 2
        release.set()
        assert await tasks[-1]
        assert len(started) == 3

    asyncio.run(scenario())
