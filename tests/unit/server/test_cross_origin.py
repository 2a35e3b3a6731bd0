"""Only the origins named in a setting may read responses from a web page."""

from __future__ import annotations

import asyncio

import httpx
import pytest
from starlette.responses import PlainTextResponse

from mnemolog.server.http_server import allow_origins
from mnemolog.settings.loading import load
from mnemolog.settings.settings import BadConfiguration, Settings

pytestmark = pytest.mark.unit
PAGE = "https://app.example"


def asked(cors: str, method: str, **headers: str) -> httpx.Response:
    """Send a request as a browser would for another origin."""
    app = allow_origins(PlainTextResponse("answer"), Settings(cors=cors))
    named = {name.replace("_", "-"): value for name, value in headers.items()}

    async def sent() -> httpx.Response:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://server") as client:
            return await client.request(method, "/v1/memories", headers={"origin": PAGE, **named})

    return asyncio.run(sent())


def test_no_cors_header_is_sent_without_the_setting() -> None:
    assert "access-control-allow-origin" not in asked("", "GET").headers


def test_an_allowed_origin_may_send_a_credential() -> None:
    preflight = {"access_control_request_method": "PATCH", "access_control_request_headers": "authorization"}
    first = asked(f"{PAGE}/, http://localhost:3000", "OPTIONS", **preflight)
    assert (first.status_code, first.headers["access-control-allow-origin"]) == (200, PAGE)
    assert "PATCH" in first.headers["access-control-allow-methods"]
    assert "authorization" in first.headers["access-control-allow-headers"]
    assert asked(PAGE, "GET").headers["access-control-allow-origin"] == PAGE
    assert "access-control-allow-origin" not in asked("https://other.example", "GET").headers


@pytest.mark.parametrize(
    "options", [{"cors": "app.example"}, {"cors": "https://a.example/x"}, {"cors": "*", "no_auth": True}]
)
def test_invalid_or_unsafe_origins_are_rejected(options: dict[str, object]) -> None:
    """Allowing every origin without authentication is also rejected."""
    with pytest.raises(BadConfiguration, match="MNEMOLOG_CORS"):
        load(options)
