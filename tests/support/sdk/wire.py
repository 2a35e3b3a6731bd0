"""A raw HTTP client for requests that the SDKs never send, which validates every response.

It also has two helpers for inaccurate type annotations in the DataRobot SDK.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Self, TypeVar

import httpx
from datarobot.client import set_client
from datarobot.rest import RESTClientObject
from sap_cloud_sdk.agent_memory import AgentMemoryClient

from mnemolog.http_client import create_ssl_context
from tests.support.path_names import repeat_name
from tests.support.sdk.servers import Credentials, Server

Given = TypeVar("Given")

Clients = Callable[..., AgentMemoryClient]
"""Makes a SAP client: `(credentials, on=server, subscriber=…, **config)`."""

Connect = Callable[..., RESTClientObject]
"""Connects the DataRobot SDK as a user: `(tenant, user="ann", **options)`."""

NATIVE = (
    "/audit",
    "/memories",
    "/conversations",
    "/people",
    "/mcp",
    "/messages",
    "/context",
    "/undo",
    "/forget",
    "/index",
)
NATIVE += ("/events", "/sessions")
"""Path prefixes of the native API, whose errors follow RFC 9457."""
RETRIED = {413, 429, 502, 503, 504}
"""Statuses that the DataRobot SDK retries ten times, even for POST."""


class Http:
    """A client that validates every response."""

    def __init__(self, base: str, headers: dict[str, str]) -> None:
        """Take the base URL, to which paths are appended verbatim, and default headers."""
        self.base = base
        self.headers = headers
        self._http = httpx.Client(auth=repeat_name, trust_env=False, timeout=60, verify=create_ssl_context(base))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._http.close()

    def send(self, method: str, path: str, body: Any = None, /, **options: Any) -> httpx.Response:
        """Send a request. A `body` that is neither bytes nor None is sent as JSON."""
        headers = {**self.headers, **options.pop("headers", {})}
        if body is not None:
            options["content"] = body if isinstance(body, bytes) else json.dumps(body).encode()
            headers.setdefault("Content-Type", "application/json")
        answer = self._http.request(method, self.base + path, headers=headers, **options)
        check(answer)
        return answer

    def get(self, path: str, **options: Any) -> httpx.Response:
        return self.send("GET", path, **options)

    def post(self, path: str, body: Any = None, **options: Any) -> httpx.Response:
        return self.send("POST", path, body, **options)

    def patch(self, path: str, body: Any = None, **options: Any) -> httpx.Response:
        return self.send("PATCH", path, body, **options)

    def delete(self, path: str, **options: Any) -> httpx.Response:
        return self.send("DELETE", path, **options)


def check(answer: httpx.Response) -> None:
    """Check a response against the rules for all responses."""
    said = f"{answer.request.method} {answer.request.url} → {answer.status_code} {answer.text[:500]}"
    assert answer.status_code not in range(300, 400), said
    if answer.status_code == 204 or answer.request.method == "HEAD":
        assert answer.content == b"", said
        return
    native = answer.request.url.path.startswith(NATIVE)
    media = "application/problem+json" if native and answer.status_code >= 400 else "application/json"
    assert answer.headers["content-type"] == media, said
    assert isinstance(answer.json(), dict), said
    if answer.status_code >= 400:
        check_error(answer)


def check_error(answer: httpx.Response) -> None:
    """Check that an error has its API's format, because each SDK reads only its own."""
    body, path = answer.json(), answer.request.url.path
    if path.startswith("/api/v2"):
        assert answer.status_code not in RETRIED, answer.text
        detail = body["detail"]
        assert detail, body
        if not isinstance(detail, str):
            assert all(entry["msg"] and entry["type"] and isinstance(entry["loc"], list) for entry in detail), body
    elif path.startswith(NATIVE):
        assert (body["status"], bool(body["title"]), bool(body["detail"])) == (answer.status_code, True, True), body
    elif path == "/oauth/token" and answer.request.method == "POST":
        assert isinstance(body["error"], str), body
        assert body["error_description"], body
    else:
        assert body["error"]["code"] == str(answer.status_code), body
        assert body["error"]["message"], body


def known(field: Given | None) -> Given:
    """Assert that a field is set. The DataRobot SDK annotates every field as optional."""
    assert field is not None
    return field


def disconnect() -> None:
    """Reset the DataRobot SDK to its disconnected state."""
    set_client(None)  # type: ignore[arg-type]  # its annotation omits the initial None


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def token_of(server: Server, credentials: Credentials, host: str = "") -> str:
    """Request an access token as SAP's SDK does. `host` overrides the server's host name."""
    form = {
        "grant_type": "client_credentials",
        "client_id": credentials.id,
        "client_secret": credentials.secret,
    }
    headers = {"Host": f"{host}:{server.port}"} if host else {}
    answer = httpx.post(
        f"{server.url}/oauth/token", data=form, headers=headers, trust_env=False, verify=create_ssl_context(server.url)
    )
    assert answer.status_code == 200, answer.text
    return str(answer.json()["access_token"])
