"""Without authentication, the server answers programs and its own page, but no other web pages."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.gateway_fakes import Server, id_in

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    "host", ["localhost:8080", "127.0.0.1:8080", "[::1]:8080", "mnemolog", "acme.localhost", "host.docker.internal"]
)
def test_an_ip_address_or_a_local_host_name_is_accepted(host: str) -> None:
    """Only browsers send `Origin`. They send it with each write, so the server's own origin must be allowed."""
    server = Server(no_auth=True)
    for headers in ({"host": host}, {"host": host, "origin": f"http://{host}"}):
        assert server.send("GET", "/v1/memories", headers=headers).status_code == 200
        assert server.send("DELETE", f"/api/v2/memory/{id_in(1)}/", headers=headers).status_code == 404


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "https://evil.example"},
        {"origin": "null"},
        {"origin": ""},
        {"origin": "http://localhost:3000", "host": "localhost:8080"},
        {"host": "evil.example"},
        {"host": "evil.example:8080", "origin": "http://evil.example:8080"},
        {"host": "localhost.evil.example"},
        {"host": "127.0.0.1.evil.example"},
        {"host": "evil.example:x"},
    ],
)
def test_pages_from_other_sites_can_neither_read_nor_write(headers: dict[str, str]) -> None:
    """Both cross-origin requests and DNS rebinding are blocked. Servers with authentication rely on credentials."""
    server = Server(no_auth=True)
    erasure: Any = {"content": '{"kind": "tenant"}', "headers": {"content-type": "text/plain"} | headers}
    assert server.send("POST", "/v1/admin/erasures", **erasure).status_code == 403
    for path in ("/v1/memories", "/api/v2/memory/", "/audit/state?as_of=2026-01-01", "/metrics"):
        answer = server.send("GET", path, headers=headers)
        assert (answer.status_code, "without authentication" in answer.text) == (403, True)
    assert server.world.envelopes == []
    assert Server().sap("GET", "/v1/memories", headers=headers).status_code == 200


def test_a_server_that_is_open_to_the_network_accepts_any_host_name() -> None:
    """Clients may reach the server under any name. Pages from other origins are still refused."""
    server = Server(no_auth=True, no_auth_anywhere=True)
    host = {"host": "memory.example.com"}
    for headers, status in (
        (host, 200),
        (host | {"origin": "https://memory.example.com"}, 200),
        (host | {"origin": "https://evil.example"}, 403),
    ):
        assert server.send("GET", "/v1/memories", headers=headers).status_code == status
