"""Requests are monitored by route template, and metrics require their own token."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable
from typing import Any

import httpx
import pytest
from starlette.types import ASGIApp

from mnemolog.gateway.middleware import MonitoringMiddleware, ReadinessGate
from tests.support.gateway_fakes import API_TOKEN, Server

pytestmark = pytest.mark.unit
CALLER = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
OURS = "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01"


@dataclasses.dataclass
class Seen:
    """A monitoring stub that records its calls and can provide its own span."""

    trace: str = ""
    begun_with: list[tuple[str, bool]] = dataclasses.field(default_factory=list)
    answers: list[tuple[str, str, int, str]] = dataclasses.field(default_factory=list)

    def start_request(self, trace: str, *, traced: bool) -> Seen:
        self.begun_with.append((trace, traced))
        return self

    def record_response(self, *how: Any) -> None:
        self.answers.append(how)


def ask(app: ASGIApp, method: str, url: str, **request: Any) -> httpx.Response:

    async def sent() -> httpx.Response:
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, base_url="http://server") as client:
            return await client.request(method, url, **request)

    return asyncio.run(sent())


async def figures() -> bytes:
    """Return a metrics page."""
    return b"mnemolog_info 1.0\n"


MEMORY = {"agentID": "a", "invokerID": "b", "content": "tea"}


def test_a_request_is_labelled_by_its_route_template() -> None:
    """Ids, unknown paths and unknown methods never become labels."""
    seen, server = Seen(), Server(no_auth=True)
    app = MonitoringMiddleware(server.app, seen)
    added = ask(app, "POST", "/v1/memories", json=MEMORY)
    ask(app, "GET", f"/v1/memories({added.json()['id']})")
    ask(app, "GET", "/secret/of/a/caller")
    ask(app, "BREW", "/secret")
    assert seen.answers == [
        ("POST", "/v1/memories", 201, added.headers["mnemolog-command"]),
        ("GET", "/v1/memories({id})", 200, ""),
        ("GET", "unmatched", 404, ""),
        ("OTHER", "unmatched", 404, ""),
    ]


def test_requests_rejected_by_the_readiness_gate_are_counted() -> None:
    """A gateway that has not reached Kafka still serves health checks and metrics."""
    seen, server = Seen(), Server(figures=figures, no_auth=True)
    app = MonitoringMiddleware(ReadinessGate(server.app, lambda: False), seen)
    assert [ask(app, "GET", path).status_code for path in ("/v1/memories", "/health/live", "/metrics")] == [
        503,
        200,
        200,
    ]
    assert [how[1:3] for how in seen.answers] == [("unmatched", 503), ("/health/live", 200), ("/metrics", 200)]


def test_an_exception_without_a_response_is_counted_as_500() -> None:

    async def broken(*_: object) -> None:
        raise RuntimeError

    seen = Seen()
    with pytest.raises(RuntimeError):
        asyncio.run(
            MonitoringMiddleware(broken, seen)(
                {"type": "http", "path": "/", "method": "GET", "headers": []}, None, None
            )
        )  # type: ignore[arg-type]
    assert seen.answers == [("GET", "unmatched", 500, "")]


@pytest.mark.parametrize(("ours", "carried"), [("", CALLER), (OURS, OURS)])
def test_a_command_carries_the_span_of_its_request(ours: str, carried: str) -> None:
    """With tracing enabled, the command carries the server's child span. Otherwise it carries the caller's span."""
    seen, server = Seen(ours), Server(no_auth=True)
    app = MonitoringMiddleware(server.app, seen)
    ask(app, "POST", "/v1/memories", json=MEMORY, headers={"traceparent": CALLER})
    event = {
        "specversion": "1.0",
        "type": "memory.add-memory.v1",
        "source": "here",
        "id": "1",
        "data": {"target": {"agent": "a", "invoker": "b"}, "parts": [{"content": "tea", "metadata": {}}]},
    }
    headers = {"traceparent": CALLER, "content-type": "application/cloudevents+json"}
    assert ask(app, "POST", "/commands", json=event, headers=headers).status_code == 202
    assert seen.begun_with == [(CALLER, True)] * 2
    assert [envelope.trace for envelope in server.world.envelopes] == [carried] * 2


@pytest.mark.parametrize("path", ["/metrics", "/health/live", "/health/ready"])
def test_metrics_and_health_requests_are_not_traced(path: str) -> None:
    seen = Seen()
    ask(MonitoringMiddleware(Server(figures=figures, no_auth=True).app, seen), "GET", path)
    assert seen.begun_with == [("", False)]
    assert seen.answers == [("GET", path, 200, "")]


def bearer(token: str) -> dict[str, str]:
    """Return a header."""
    return {"authorization": f"Bearer {token}"}


def test_guarantee_8_metrics_require_the_metrics_token_rather_than_a_tenant_credential() -> None:
    server = Server(figures=figures, metrics_token="for prometheus")
    refused: list[Callable[[], httpx.Response]] = [
        lambda: server.send("GET", "/metrics"),
        lambda: server.send("GET", "/metrics", headers=bearer("another")),
        lambda: server.send("GET", "/metrics", headers={"authorization": "Basic for prometheus"}),
        lambda: server.send("GET", "/metrics", headers={"authorization": "Bearer ünicode".encode()}),
        lambda: server.sap("GET", "/metrics"),
        lambda: server.send("GET", "/metrics", headers={"authorization": f"Token {API_TOKEN}"}),
    ]
    for attempt in refused:
        answer = attempt()
        assert answer.status_code == 401
        assert answer.headers["www-authenticate"] == "Bearer"
        assert "mnemolog_info" not in answer.text
    opened = server.send("GET", "/metrics", headers=bearer("for prometheus"))
    assert (opened.status_code, opened.text) == (200, "mnemolog_info 1.0\n")
    assert opened.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"


def test_the_metrics_route_returns_401_without_a_metrics_token() -> None:
    server = Server(figures=figures)
    for headers in ({}, bearer(""), bearer("x")):
        answer = server.send("GET", "/metrics", headers=headers)
        assert answer.status_code == 401
        assert "MNEMOLOG_METRICS_TOKEN" in answer.text
    assert Server(figures=figures, no_auth=True).send("GET", "/metrics").text == "mnemolog_info 1.0\n"
