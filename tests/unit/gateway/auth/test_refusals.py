"""Refused credentials are logged in summaries, with their addresses, so that guessing is noticed."""

from __future__ import annotations

import asyncio

import httpx
import pytest
from starlette.requests import Request

from mnemolog.gateway.auth.refusals import RefusalLog
from tests.support.gateway_fakes import Server

pytestmark = pytest.mark.unit
FORM = {"grant_type": "client_credentials", "client_id": "planner", "client_secret": "a guess"}


def asked(caplog: pytest.LogCaptureFixture, addresses: list[str], server: Server) -> list[str]:
    """Send a wrong token and wrong client credentials from each address, and return the resulting log lines."""

    async def story() -> None:
        for address in addresses:
            transport = httpx.ASGITransport(server.app, client=(address, 1))
            async with httpx.AsyncClient(transport=transport, base_url="http://server") as http:
                wrong = {"authorization": "Bearer a guess"}
                assert (await http.get("/v1/memories", headers=wrong)).status_code == 401
                assert (await http.post("/oauth/token", data=FORM)).status_code == 401
                assert (await http.get("/v1/memories")).status_code == 401  # missing credentials are not logged
        loop = asyncio.get_running_loop()
        for handle in loop._scheduled:  # type: ignore[attr-defined]
            if RefusalLog.__name__ in repr(handle):
                handle._run()

    asyncio.run(story())
    return [record.getMessage() for record in caplog.records if "refused" in record.getMessage()]


def test_refused_credentials_are_logged_with_their_address(caplog: pytest.LogCaptureFixture) -> None:
    """The first refusal is logged at once, and the rest of that minute's in one line. Credentials are never logged."""
    first, rest = asked(caplog, ["192.0.2.1", "192.0.2.2"], Server())
    assert first == "a credential from 192.0.2.1 was refused"
    assert rest == "3 more credentials were refused within 60 s: 2 from 192.0.2.2, 1 from 192.0.2.1"
    assert "guess" not in caplog.text


def test_a_flood_from_many_addresses_is_logged_in_one_line(caplog: pytest.LogCaptureFixture) -> None:
    """Only the ten most frequent addresses are listed."""
    _, rest = asked(caplog, [f"192.0.2.{number}" for number in range(1, 31)], Server())
    assert rest.startswith("59 more credentials were refused")
    assert rest.endswith("and more from 20 other addresses")


def test_refusal_reasons_are_summarized_in_the_log(caplog: pytest.LogCaptureFixture) -> None:
    """Only a few distinct reasons are listed, so that they cannot fill the log."""

    async def story() -> None:
        refusals = RefusalLog()
        request = Request({"type": "http", "client": ("192.0.2.1", 1)})
        for why in ("", "a", "b", "b", "c", "d"):
            refusals.record_refusal(request, why)
        refusals._log_summary()

    asyncio.run(story())
    assert caplog.messages[-1] == "5 more credentials were refused within 60 s: 5 from 192.0.2.1; a; b; c"
