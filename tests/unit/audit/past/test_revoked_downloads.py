"""A download stops if its credential is revoked or cannot be checked, but continues if its access token expires."""

import asyncio
import http.client
import socket
from contextlib import closing, contextmanager
from types import SimpleNamespace
from urllib.parse import urlsplit

import httpx
import pytest

from mnemolog import Memory
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.times import DAY, SECOND
from mnemolog.gateway import long_responses
from mnemolog.process.clock import now
from mnemolog.server.operator import operator_context
from mnemolog.service.access.logins import Logins
from mnemolog.service.people.export import Export
from tests.support.clocks import pass_days
from tests.support.issuers import AUDIENCE, issuing
from tests.support.served_folder import serve_with_services

pytestmark = pytest.mark.unit
EVENTS, EVENT_BYTES = 120, 100_000
EXPORT = "/people/ann/export?user=ann"
DOWNLOADS = [
    (EXPORT, "application/json"),
    (EXPORT, "text/plain"),
    ("/audit/history?since=2000-01-01", "application/json"),
    ("/audit/state?as_of=2999-01-01", "application/json"),
    ("/audit/state?as_of=2999-01-01", "application/x-ndjson"),
    ("/audit/replay?user=ann", "application/json"),
]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    data = tmp_path_factory.mktemp("revoked") / "data"
    with Memory(data, model="hashing") as memory:
        for number in range(EVENTS // 10):
            events = [{"type": "page", "body": {"text": "x" * EVENT_BYTES}}] * 10
            memory.session(f"run-{number}", user="ann").add_many(events)
        memory.add("Likes tea.", user="bob")
    settings = {"no_auth": False, "console": "on", "token_seconds": 60, "oidc_audience": AUDIENCE}
    with issuing() as issuer, serve_with_services(data, oidc_issuer=issuer.url, **settings) as (url, services):

        def operate(operation, **arguments):
            return asyncio.run(services.call(operator_context("local"), operation, arguments))

        yield SimpleNamespace(url=url, operate=operate, issuer=issuer)


@pytest.fixture
def token(server):
    created = server.operate("credentials.create_token", roles=["program", "auditor"], ends=now() + DAY)
    return SimpleNamespace(
        secret=created.token,
        headers={"authorization": f"Bearer {created.token}"},
        revoke=lambda: server.operate("credentials.revoke", kind="tokens", id=created.id),
    )


@contextmanager
def begin_download(server, path, headers):
    """Yield a response whose body has not been read. A small receive buffer makes the server wait for the reader."""
    with closing(http.client.HTTPConnection(urlsplit(server.url).netloc)) as connection:
        connection.sock = socket.socket()
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        connection.sock.settimeout(90)
        connection.sock.connect(("127.0.0.1", urlsplit(server.url).port))
        connection.request("GET", path, headers=headers)
        with connection.getresponse() as response:
            assert response.status == 200
            yield response


def assert_cut_off(response):
    with pytest.raises(http.client.IncompleteRead) as cut:
        response.read()
    assert len(cut.value.partial) < 0.8 * EVENTS * EVENT_BYTES
    assert b"End of the export" not in cut.value.partial


@pytest.mark.parametrize(("path", "media_type"), DOWNLOADS)
def test_a_revocation_cuts_off_a_download(server, token, path, media_type):
    with begin_download(server, path, token.headers | {"accept": media_type}) as response:
        token.revoke()
        assert_cut_off(response)


def test_a_revoked_download_is_logged_with_the_cause_and_no_error(server, token, caplog):
    caplog.set_level("WARNING")
    with begin_download(server, EXPORT, token.headers) as response:
        token.revoke()
        assert_cut_off(response)
    lines = [line for line in caplog.messages if line != "a credential from 127.0.0.1 was refused"]
    assert lines == ["stopped a download of people.export: its credential was revoked or has expired"]


def test_an_expiry_cuts_off_a_download(server, token, monkeypatch):
    with begin_download(server, EXPORT, token.headers) as response:
        pass_days(monkeypatch, 2)
        assert_cut_off(response)


def fetch_access_token(server, source):
    """Return the headers for a token that lasts a minute, and the id of its client, if it has one."""
    if source == "issuer":
        seconds = now() // SECOND
        roles = ["mnemolog.program", "mnemolog.auditor"]
        token = server.issuer.token(tenant="local", roles=roles, nbf=seconds, exp=seconds + 60)
        return {"authorization": f"Bearer {token}"}, None
    client = server.operate("credentials.create_client", roles=["auditor"])
    form = {"grant_type": "client_credentials", "client_id": client.id, "client_secret": client.secret}
    token = httpx.post(f"{server.url}/oauth/token", data=form, trust_env=False).json()["access_token"]
    return {"authorization": f"Bearer {token}"}, client.id


@pytest.mark.parametrize("source", ["client", "issuer"])
@pytest.mark.parametrize(("path", "media_type"), [DOWNLOADS[0], DOWNLOADS[4]])
def test_a_download_outlasts_many_access_tokens(server, monkeypatch, source, path, media_type):
    headers, _ = fetch_access_token(server, source)
    with begin_download(server, path, headers | {"accept": media_type}) as response:
        pass_days(monkeypatch, 0.5 / 24)
        assert response.read().count(b"x" * EVENT_BYTES) >= EVENTS
    assert httpx.get(server.url + path, headers=headers, trust_env=False).status_code == 401


def test_a_revocation_cuts_off_a_download_that_has_outlasted_its_access_token(server, monkeypatch):
    headers, client = fetch_access_token(server, "client")
    with begin_download(server, EXPORT, headers) as response:
        pass_days(monkeypatch, 0.5 / 24)
        server.operate("credentials.revoke", kind="clients", id=client)
        assert_cut_off(response)


def test_a_slow_reader_cannot_keep_an_issuers_token_alive_for_hours(server, monkeypatch):
    with begin_download(server, EXPORT, fetch_access_token(server, "issuer")[0]) as response:
        pass_days(monkeypatch, 2 / 24)
        assert_cut_off(response)


def test_a_feed_ends_with_its_access_token(server, monkeypatch):
    headers, _ = fetch_access_token(server, "client")
    with begin_download(server, "/audit/changes", headers | {"accept": "text/event-stream"}) as response:
        pass_days(monkeypatch, 0.5 / 24)
        server.operate("memories.add", text="Written after the expiry.", user="bob")
        assert b"Written after" not in response.read()


def test_signing_out_cuts_off_a_download_in_the_console(server, token):
    with httpx.Client(base_url=server.url, headers={"x-console": "1", "origin": server.url}, trust_env=False) as page:
        cookie = page.post("/console/api/session", json={"token": token.secret}).headers["set-cookie"]
        with begin_download(server, f"/console/api{EXPORT}", {"x-console": "1", "cookie": cookie}) as response:
            page.delete("/console/api/session").raise_for_status()
            assert_cut_off(response)


def test_a_short_export_is_refused_if_the_token_expires_while_it_is_being_read(server, token, monkeypatch):
    encode_json = Export.encode_json

    def encode_later(export):
        pass_days(monkeypatch, 2)
        return encode_json(export)

    monkeypatch.setattr(Export, "encode_json", encode_later)
    assert (
        httpx.get(f"{server.url}/people/bob/export?user=bob", headers=token.headers, trust_env=False).status_code == 401
    )


def test_a_revoked_feed_ends_cleanly(server, token):
    with begin_download(server, "/audit/changes", token.headers | {"accept": "text/event-stream"}) as response:
        token.revoke()
        server.operate("memories.add", text="Written later.", user="bob")
        assert b"Written later" not in response.read()


def test_a_download_survives_a_short_outage_of_the_credentials_store(server, token, monkeypatch):
    find_token = Logins.find_token
    failures = [Unavailable()] * 3

    async def fail_at_first(*arguments):
        if failures:
            raise failures.pop()
        return await find_token(*arguments)

    with begin_download(server, EXPORT, token.headers | {"accept": "text/plain"}) as response:
        monkeypatch.setattr(Logins, "find_token", fail_at_first)
        text = response.read()
    assert not failures
    assert text.count(b"x" * EVENT_BYTES) == EVENTS
    assert text.endswith(b"\n\nEnd of the export.\n")


def test_a_download_is_cut_off_if_the_credential_cannot_be_checked_for_too_long(server, token, monkeypatch):
    async def fail(*_):
        raise Unavailable

    monkeypatch.setattr(long_responses, "_CHECK_SECONDS", 0.3)
    with begin_download(server, EXPORT, token.headers) as response:
        monkeypatch.setattr(Logins, "find_token", fail)
        assert_cut_off(response)


@pytest.mark.parametrize(("path", "media_type"), DOWNLOADS)
def test_the_credential_is_looked_up_at_most_once_for_each_100_kb(server, token, monkeypatch, path, media_type):
    find_token, lookups = Logins.find_token, []
    monkeypatch.setattr(Logins, "find_token", lambda *arguments: lookups.append(None) or find_token(*arguments))
    with begin_download(server, path, token.headers | {"accept": media_type}) as response:
        body = response.read()
    assert len(lookups) - body.count(b'{"progress"') < len(body) / 100_000
