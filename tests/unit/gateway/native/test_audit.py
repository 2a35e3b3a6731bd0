"""`/audit/…`: the past over HTTP, for auditors, of their own tenant only."""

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
def line() -> Pipeline:
    """Give a log of two partitions with a memory that changed, one that was erased, and another tenant's."""
    line = Pipeline(2)
    line.memory = line.say(add_memory("likes tea in the morning"))  # type: ignore[attr-defined]
    line.say(update_memory(line.memory, content="likes coffee at night"))  # type: ignore[attr-defined]
    line.gone = line.say(add_memory("a secret"))  # type: ignore[attr-defined]
    line.say(delete_memory(line.gone))  # type: ignore[attr-defined]
    line.other = line.say(add_memory("of bolt"), tenant="bolt")  # type: ignore[attr-defined]
    line.say(create_client(), set_retention(memory_days=3))
    line.project()
    for partition in range(2):
        line.log.compact(partition, nulls=True)
    return line


def test_the_history_of_a_memory_an_owner_and_a_command_is_served(line: Any) -> None:
    """Of a memory, of an owner, of a command; what was erased as such."""
    server = served(line)
    first, second = got(server, "history", stream=line.memory)["entries"]
    assert (first["what"], second["changes"][0]["after"]) == ("memory-added", "likes coffee at night")
    owner = got(server, "history", agentID="bot", invokerID="ann")
    assert [entry["what"] for entry in owner["entries"]] == ["memory-added", "memory-updated"]
    assert owner["unknownStreams"] == 1
    (done,) = got(server, "history", command="command-2")["entries"]
    assert done["changes"] == [
        {"field": "content", "before": "likes tea in the morning", "after": "likes coffee at night"}
    ]
    gone, erased = got(server, "history", stream=line.gone)["entries"]
    assert (gone["erased"]["command"], erased["took"]) == ("command-4", 1)


def test_state_and_search_answer_as_of_a_past_time(line: Any) -> None:
    """As of a time: the text of then is found, and what was erased since is reported as erased."""
    server = served(line)
    then = to_text(NOON + 3_000)
    state = got(server, "state", agentID="bot", invokerID="ann", asOf=to_text(NOON + 1_000))
    assert [row["content"] for row in state["rows"]] == ["likes tea in the morning"]
    asked = {"agentID": "bot", "invokerID": "ann", "query": "likes tea in the morning", "threshold": 0.9}
    early = server.sap("POST", "/audit/search", json=asked | {"asOf": to_text(NOON + 1_000)}).json()
    assert [(hit["id"], round(hit["similarity"], 3)) for hit in early["value"]] == [(line.memory, 1.0)]
    assert early["model"] == HashingEmbedder().model
    late = server.sap("POST", "/audit/search", json=asked | {"asOf": then}).json()
    assert late["value"] == []
    assert [lost["stream"] for lost in late["erased"]] == [f"acme/memory/{line.gone}"]
    everything = got(server, "state", asOf="2100-01-01")
    assert {row["kind"] for row in everything["rows"]} == {"memory", "client", "policy"}
    assert "sha256" not in str(everything)


def test_a_search_of_the_past_finds_a_text_by_itself_at_the_highest_threshold() -> None:
    """As a search of now does, although rounding leaves it a little less than 1 like itself."""
    line = Pipeline()
    memory = line.say(add_memory("Trains cross bridges"))
    line.say(add_memory("Trains cross rivers"))
    asked = {"agentID": "bot", "invokerID": "ann", "query": "Trains cross bridges", "threshold": 1.0}
    found = served(line).sap("POST", "/audit/search", json=asked | {"asOf": to_text(NOON + 9_000)}).json()
    assert [hit["id"] for hit in found["value"]] == [memory]


def test_audit_routes_need_the_auditor_role(line: Any) -> None:
    """A client or a token without the role is refused; an auditor's token is as good as his client."""
    plain = served(line, roles=())
    token = {"authorization": f"Token {API_TOKEN}"}
    for path in ("/audit/history?stream=x", "/audit/state?asOf=2026-01-01"):
        assert plain.sap("GET", path).status_code == 403
        assert plain.send("GET", path, headers=token).status_code == 403
        assert plain.send("GET", path).status_code == 401
    assert plain.sap("POST", "/audit/search", json={}).status_code in {400, 403}
    assert served(line).send("GET", f"/audit/history?stream={line.memory}", headers=token).status_code == 200


def test_guarantee_8_an_auditor_sees_only_their_own_tenant(line: Any) -> None:
    """Whatever is named: another tenant's stream, id, owner, command or credentials give nothing at all."""
    server = served(line, tenant="bolt")
    assert [row["content"] for row in got(server, "state", asOf="2100-01-01")["rows"]] == ["of bolt"]
    names = [line.memory, line.gone, f"acme/memory/{line.memory}", name_singleton("acme", "access")]
    for name in names:
        assert got(server, "history", stream=name)["entries"] == []
        assert got(server, "state", stream=name, asOf="2100-01-01") == {"rows": [], "erased": [], "unknown": True}
    assert got(server, "history", command="command-2")["entries"] == []
    owner = got(server, "history", agentID="bot", invokerID="ann")
    assert [entry["stream"] for entry in owner["entries"]] == [f"bolt/memory/{line.other}"]
    assert owner["unknownStreams"] == 0


@pytest.mark.parametrize(
    "path",
    [
        "/audit/history",
        "/audit/history?agentID=bot",
        "/audit/history?stream=x&command=y",
        "/audit/state",
        "/audit/state?asOf=yesterday",
        "/audit/state?asOf=2026-01-01&command=y",
    ],
)
def test_guarantee_10_a_malformed_audit_query_is_400(line: Any, path: str) -> None:
    """With a sentence that says how to ask."""
    answer = served(line).sap("GET", path)
    assert answer.status_code == 400
    assert answer.json()["error"]["message"]


def test_an_ndjson_response_reports_progress_before_the_result(line: Any) -> None:
    """Progress first, what was found last: the very answer that others get; a question that is none is an error."""
    server = served(line)
    accept = {"accept": "application/x-ndjson"}
    asked = {"agentID": "bot", "invokerID": "ann", "query": "a cup of tea", "asOf": to_text(NOON + 1_500)}

    def lines(method: str, path: str, **request: Any) -> list[Any]:
        answer = server.sap(method, f"/audit/{path}", headers=accept, **request)
        assert (answer.status_code, answer.headers["content-type"]) == (200, "application/x-ndjson")
        return [json.loads(text) for text in answer.text.splitlines()]

    *before, last = lines("POST", "search", json=asked | {"threshold": 0.0})
    assert last == {"result": server.sap("POST", "/audit/search", json=asked | {"threshold": 0.0}).json()}
    assert {"progress": {"what": "embedding", "done": 1, "of": 1}} in before
    assert lines("GET", "state", params={"asOf": "soon"})[-1]["error"]["code"] == "400"


@pytest.mark.parametrize(("error", "code"), [(Unavailable("the log is away"), "503"), (KeyError("a secret"), "500")])
def test_a_failed_audit_ends_its_lines_with_the_error_of_a_plain_request(line, monkeypatch, error, code):
    async def fail(*_):
        raise error

    monkeypatch.setattr(Services, "call", fail)
    server = served(line)
    question = {"stream": line.memory}
    answer = server.sap("GET", "/audit/history", headers={"accept": "application/x-ndjson"}, params=question)
    assert answer.json()["error"]["code"] == code
    assert answer.json() == server.sap("GET", "/audit/history", params=question).json()


def test_guarantee_8_audit_progress_reveals_nothing_of_other_tenants(line: Any) -> None:
    """It is told in percent, however much others write meanwhile."""
    line.say(*(add_memory(f"of bolt {n}", invoker=f"{n}") for n in range(140)), tenant="bolt")
    accept = {"accept": "application/x-ndjson"}
    told = served(line).sap("GET", "/audit/history", headers=accept, params={"stream": line.memory}).text
    steps = [step["progress"] for step in map(json.loads, told.splitlines()) if "progress" in step]
    assert steps
    assert all(step["of"] == 100 and step["done"] <= 100 for step in steps)


class Counting(HashingEmbedder):
    """Counts the texts that it embeds."""

    def __init__(self) -> None:
        super().__init__()
        self.texts: list[str] = []

    def embed(self, texts: Sequence[str]) -> Any:
        """Embed, and remember what."""
        self.texts += texts
        return super().embed(texts)


def test_a_text_is_embedded_once() -> None:
    """Vectors are kept by commitment: a second search embeds the query only; equal texts are embedded once."""
    line = Pipeline()
    for text in ("likes tea", "likes tea", "likes cats"):
        line.say(add_memory(text))

    @asynccontextmanager
    async def opened() -> AsyncIterator[Facts]:
        yield line.log

    embedder = Counting()
    audits = LogAudits(opened, FactIndex(line.store, line.partitions), project, embedder)

    async def search() -> Any:
        return await audits.search(Scope("acme", "bot", "ann"), "who likes tea", 0.0, 10, to_text(NOON + 9_000))

    async def twice() -> None:
        assert await search() == await search()

    asyncio.run(twice())
    assert sorted(embedder.texts) == ["likes cats", "likes tea", "who likes tea", "who likes tea"]


def test_abandoned_audits_do_not_block_other_tenants(line: Pipeline) -> None:
    """A tenant has one thread however often it asks; another tenant, and whatever else needs threads, goes on."""
    begun: list[None] = []
    first, free = threading.Event(), threading.Event()

    @asynccontextmanager
    async def opened() -> AsyncIterator[Facts]:
        begun.append(None)
        if not first.is_set():
            first.set()
            free.wait(20)
        yield line.log

    audits = LogAudits(opened, FactIndex(line.store, line.partitions), project, HashingEmbedder())

    async def story() -> None:
        asked = [asyncio.create_task(audits.history(AuditQuestion("acme", stream="x"))) for _ in range(40)]
        assert await asyncio.to_thread(first.wait, 20)
        for one in asked[:-1]:
            one.cancel()
        assert await audits.history(AuditQuestion("bolt", stream="x"))
        assert await asyncio.to_thread(len, begun) == 2
        free.set()
        assert await asked[-1]
        assert len(begun) == 3

    asyncio.run(story())
