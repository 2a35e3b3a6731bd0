"""Authentication on SAP's API: tokens and their expiry, subscribers, and the mode without authentication."""

from __future__ import annotations

import base64
import http.client
import json
import socket
from typing import Any

import httpx
import pytest
from requests_oauthlib import OAuth2Session
from sap_cloud_sdk.agent_memory import AccessStrategy, AgentMemoryClient, AgentMemoryConfig, create_client
from sap_cloud_sdk.agent_memory.exceptions import AgentMemoryHttpError

from tests.support.sdk.servers import Credentials, Server
from tests.support.sdk.wire import Clients, Http, bearer, token_of
from tests.support.waiting import until

pytestmark = pytest.mark.sdk
ZONE = "provider"


@pytest.fixture
def _named_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Resolve `*.localhost` in this process, because Debian's resolver does not. The SDK itself is not patched."""
    resolve = socket.getaddrinfo

    def resolve_local(host: Any, *rest: Any, **named: Any) -> Any:
        local = isinstance(host, str) and host.endswith(".localhost")
        return resolve("127.0.0.1" if local else host, *rest, **named)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_local)


def _subscriber(sap_clients: Clients, server: Server, credentials: Credentials, label: str) -> AgentMemoryClient:
    url = f"http://{ZONE}.localhost:{server.port}/oauth/token"
    return sap_clients(credentials, token_url=url, identityzone=ZONE, subscriber=label)


# ---- credentials and tokens ------------------------------------------------------------------------------------------


def test_the_sdk_reports_wrong_credentials(server: Server, tenant: str, sap_clients: Clients) -> None:
    """A wrong secret, an unknown client or unusual characters all give a standard OAuth2 error."""
    good = server.client(tenant)
    for bad in (
        Credentials(good.id, "wrong"),
        Credentials("nobody", good.secret),
        Credentials("größe 東京\n", "\u0000%&=+"),
        Credentials(good.id + " ", good.secret),
        Credentials("x" * 5_000, "y" * 5_000),
    ):
        client = sap_clients(bad)
        for call in (client.count_memories, client.get_retention_config):
            with pytest.raises(AgentMemoryHttpError, match=r"Failed to obtain OAuth2 token: \(invalid_client\)"):
                call()


def test_a_token_is_fetched_once_and_used_for_every_call(
    sap: AgentMemoryClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`expires_in` is long enough for the SDK to cache the token."""
    fetched = _count_fetches(monkeypatch)
    for _ in range(5):
        sap.count_memories()
    assert len(fetched) == 1


def _count_fetches(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    fetch, fetched = OAuth2Session.fetch_token, []

    def counted(self: OAuth2Session, token_url: str, **named: Any) -> Any:
        fetched.append(token_url)
        return fetch(self, token_url, **named)

    monkeypatch.setattr(OAuth2Session, "fetch_token", counted)
    return fetched


def test_short_lived_tokens_are_fetched_for_each_call(
    small_server: Server, tenant: str, sap_clients: Clients, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client works with one-second tokens, and an expired token gets 401.

    On a slow machine a token may expire in transit, and the SDK then retries with a new one.
    """
    fetched = _count_fetches(monkeypatch)
    client = sap_clients(small_server.client(tenant), small_server)
    made = client.add_memory("a", "i", "hello")
    assert client.get_memory(made.id) == made
    assert len(fetched) >= 2
    old = token_of(small_server, small_server.client(tenant))
    with Http(small_server.url, bearer(old)) as http:
        until(lambda: http.get("/v1/memories").status_code == 401)


def test_a_401_makes_the_sdk_fetch_a_new_token_and_retry_once(
    server: Server, tenant: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that is revoked and recreated with the same id works with its new secret. Its old token is invalid."""
    fetched = _count_fetches(monkeypatch)
    name = f"{tenant}-client"
    old = server.client(tenant, "--id", name)
    config = AgentMemoryConfig(server.url, f"{server.url}/oauth/token", old.id, old.secret)
    with create_client(config=config, access_strategy=AccessStrategy.PROVIDER) as client:
        made = client.add_memory("a", "i", "before the rotation")
        server.operate("clients", "revoke", name)
        with pytest.raises(AgentMemoryHttpError, match="invalid_client"):
            client.count_memories()
        config.client_secret = server.client(tenant, "--id", name).secret
        assert client.get_memory(made.id) == made
        del fetched[:]
        old_token = token_of(server, Credentials(name, config.client_secret))
        server.operate("clients", "revoke", name)
        config.client_secret = server.client(tenant, "--id", name).secret
        client.add_memory("a", "i", "after another rotation")  # gets a 401, fetches a new token, and retries the POST
        assert len(fetched) == 1
        assert client.count_memories() == 2
        with Http(server.url, bearer(old_token)) as http:
            assert http.get("/v1/memories").status_code == 401


@pytest.mark.parametrize(
    "header",
    [
        None,
        "",
        "Bearer",
        "Bearer nonsense",
        "Bearer a.b.c",
        "Basic YTpi",
        "Digest x",
        "bearer eyJhbGciOiJub25lIn0.eyJzdWIiOiJ4In0.",
        "Bearer " + "x" * 20_000,
        b"Bearer \xff\xfe",
    ],
)
def test_every_request_without_a_valid_token_gets_401_with_a_body(server: Server, header: Any) -> None:
    headers = {} if header is None else {"Authorization": header}
    with Http(server.url, headers) as http:
        for method, path in (
            ("GET", "/v1/memories"),
            ("POST", "/v1/memories"),
            ("GET", "/v1/memories(x)"),
            ("PATCH", "/v1/admin/retentionConfig"),
            ("GET", "/api/v2/version/"),
            ("POST", "/api/v2/memory/new/"),
        ):
            answer = http.send(method, path)
            assert answer.status_code == 401, (method, path)
            assert "www-authenticate" in answer.headers


def test_oauth_and_api_tokens_work_on_both_apis(server: Server, tenant: str) -> None:
    """The authorization scheme is case-insensitive."""
    oauth, api = token_of(server, server.client(tenant)), server.token(tenant)
    with Http(server.url, {}) as http:
        for scheme in ("Bearer", "bearer", "BEARER"):
            for path in ("/v1/memories", "/api/v2/memory/"):
                assert http.get(path, headers={"Authorization": f"{scheme} {oauth}"}).status_code == 200
        for scheme in ("Token", "Bearer", "token"):
            for path in ("/v1/memories", "/api/v2/memory/"):
                assert http.get(path, headers={"Authorization": f"{scheme} {api}"}).status_code == 200


def test_credentials_in_an_authorization_header_are_accepted(
    server: Server, tenant: str, anybody: httpx.Client
) -> None:
    """SDKs up to 0.45 send the id and secret as unescaped HTTP Basic credentials."""
    good = server.client(tenant)
    basic = base64.b64encode(f"{good.id}:{good.secret}".encode()).decode()
    answer = anybody.post(
        "/oauth/token", data={"grant_type": "client_credentials"}, headers={"Authorization": f"Basic {basic}"}
    )
    assert answer.status_code == 200
    token = answer.json()
    assert (token["token_type"].lower(), answer.headers["cache-control"]) == ("bearer", "no-store")
    assert token["expires_in"] > 60
    with (
        Http(server.url, bearer(token_of(server, good))) as new,
        Http(server.url, bearer(token["access_token"])) as old,
    ):
        made = new.post("/v1/memories", {"agentID": "a", "invokerID": "i", "content": "hello"}).json()
        assert old.get(f"/v1/memories({made['id']})").json() == made


@pytest.mark.parametrize(
    ("body", "status", "error"),
    [
        (b"", 400, "invalid_request"),
        (b"grant_type=", 400, "invalid_request"),
        (b"grant_type=password&username=a&password=b", 400, "unsupported_grant_type"),
        (b"grant_type=client_credentials", 401, "invalid_client"),
        (b"grant_type=client_credentials&client_id=a&client_id=b", 400, "invalid_request"),
        (b"grant_type=client_credentials&client_id=%ff&client_secret=x", 400, "invalid_request"),
        (b"\xff\xfe", 400, "invalid_request"),
        (b'{"grant_type":"client_credentials"}', 400, "invalid_request"),
        (b"grant_type=client_credentials&client_id=" + b"x" * 100_000, 400, "invalid_request"),
    ],
)
def test_a_bad_token_request_gets_an_oauth2_error(server: Server, body: bytes, status: int, error: str) -> None:
    with Http(server.url, {"Content-Type": "application/x-www-form-urlencoded"}) as http:
        answer = http.post("/oauth/token", body)
    assert (answer.status_code, answer.json()["error"]) == (status, error)


def test_a_bad_basic_header_returns_invalid_client(server: Server) -> None:
    with Http(server.url, {"Content-Type": "application/x-www-form-urlencoded"}) as http:
        for header in ("Basic", "Basic !!!", "Basic /////w==", "Basic YQ==", "Bearer x", "Basic " + "QQ" * 5_000):
            answer = http.post("/oauth/token", b"grant_type=client_credentials", headers={"Authorization": header})
            assert (answer.status_code, answer.json()["error"]) == (401, "invalid_client"), header


# ---- subscribers -----------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("_named_hosts")
def test_guarantee_8_each_subscriber_is_a_separate_tenant(server: Server, tenant: str, sap_clients: Clients) -> None:
    """The first label of the token host identifies the subscriber."""
    credentials = server.client(tenant, "--identityzone", ZONE)
    clients = {
        "provider": sap_clients(credentials),
        "acme": _subscriber(sap_clients, server, credentials, "acme"),
        "zeta": _subscriber(sap_clients, server, credentials, "zeta"),
    }
    made = {name: client.add_memory("a", "i", f"of {name}") for name, client in clients.items()}
    for name, client in clients.items():
        assert [m.content for m in client.list_memories("a", "i")] == [f"of {name}"]
        assert client.count_memories() == 1
        assert [hit.id for hit in client.search_memories("a", "i", "of someone", 0.0)] == [made[name].id]
        for other, memory in made.items():
            if other != name:
                with pytest.raises(AgentMemoryHttpError) as refused:
                    client.get_memory(memory.id)
                assert refused.value.status_code == 404
    again = _subscriber(sap_clients, server, credentials, "ACME")
    assert [m.content for m in again.list_memories()] == ["of acme"]


@pytest.mark.usefixtures("_named_hosts")
def test_a_host_label_selects_a_tenant_only_for_clients_with_an_identity_zone(
    server: Server, tenant: str, sap_clients: Clients
) -> None:
    """With `--subscribers`, unlisted host labels are rejected."""
    plain = server.client(tenant)
    sap_clients(plain).add_memory("a", "i", "of the tenant")
    for label in ("acme", ZONE):
        assert _subscriber(sap_clients, server, plain, label).count_memories() == 1
    limited = server.client(tenant, "--identityzone", ZONE, "--subscribers", "acme, zeta")
    assert _subscriber(sap_clients, server, limited, "acme").count_memories() == 0
    assert _subscriber(sap_clients, server, limited, "zeta").count_memories() == 0
    with pytest.raises(AgentMemoryHttpError, match="invalid_client"):
        _subscriber(sap_clients, server, limited, "other").count_memories()


def test_hostname_selects_the_tenant_of_a_token(server: Server, tenant: str) -> None:
    """The identity zone, an IP address or a single-label host selects the provider. Other hosts select a subscriber."""
    credentials = server.client(tenant, "--identityzone", ZONE)
    with Http(server.url, bearer(token_of(server, credentials, "acme.example.com"))) as acme:
        acme.post("/v1/memories", {"agentID": "a", "invokerID": "i", "content": "of acme"})
    counts = {
        host: _count(server, token_of(server, credentials, host))
        for host in ("acme.localhost", "ACME.b.c", "localhost", "127.0.0.1", f"{ZONE}.x.y", "other.x", "acme.x.")
    }
    assert counts == {
        "acme.localhost": 1,
        "ACME.b.c": 1,
        "localhost": 0,
        "127.0.0.1": 0,
        f"{ZONE}.x.y": 0,
        "other.x": 0,
        "acme.x.": 1,
    }


@pytest.mark.parametrize(
    "host", ["a_b.example.com", "-a.example.com", "größe.example.com", "a/b.c", "..", "a..b", "*.x"]
)
def test_an_invalid_host_label_gets_no_token(server: Server, tenant: str, host: str, anybody: httpx.Client) -> None:
    made = server.client(tenant, "--identityzone", ZONE)
    form = {"grant_type": "client_credentials", "client_id": made.id, "client_secret": made.secret}
    answer = anybody.post("/oauth/token", data=form, headers={b"Host": host.encode()})
    assert answer.status_code in {400, 401}, answer.text


def _count(server: Server, token: str) -> int:
    with Http(server.url, bearer(token)) as http:
        return int(http.get("/v1/memories?$top=0&$count=true").json()["@odata.count"])


# ---- without authentication ------------------------------------------------------------------------------------------


def test_no_auth_mode_works_with_and_without_credentials(open_server: Server, sap_clients: Clients) -> None:
    config = AgentMemoryConfig(base_url=open_server.url)
    client = create_client(config=config, access_strategy=AccessStrategy.PROVIDER)
    made = client.add_memory("a", "i", "hello there")
    assert client.get_memory(made.id) == made
    assert client.count_memories("a", "i") == 1
    client.update_retention_config(message_days=1)
    assert client.get_retention_config().message_days == 1
    with_credentials = sap_clients(Credentials("anyone", "anything"), open_server)
    assert [m.id for m in with_credentials.list_memories()] == [made.id]
    (hit,) = with_credentials.search_memories("a", "i", "hello there", threshold=0.9)
    assert hit.id == made.id
    client.delete_memory(made.id)
    client.close()
    with pytest.raises(AgentMemoryHttpError):
        client.count_memories()


# ---- odd requests that the SDKs do send ------------------------------------------------------------------------------


def test_leading_double_slashes_in_a_path_are_collapsed(server: Server, tenant: str) -> None:
    """SDKs up to 0.45 keep the base URL's trailing slash. Absolute request targets work too."""
    headers = bearer(token_of(server, server.client(tenant)))
    body = json.dumps({"agentID": "a", "invokerID": "i", "content": "hello"})
    for target in ("//v1/memories", "///v1/memories", f"{server.url}/v1/memories", "HTTP://proxy.test/v1/memories"):
        status, _ = _exchange(server, "POST", target, headers, body)
        assert status == 201, target
    status, listed = _exchange(server, "GET", "//v1/memories?$filter=agentID%20eq%20'a'&$top=50", headers)
    assert (status, len(json.loads(listed)["value"])) == (200, 4)


def test_get_and_delete_accept_a_content_type_without_a_body(server: Server, tenant: str) -> None:
    """The SDK sends `Content-Type: application/json` with each call, DELETE with `Content-Length: 0`."""
    headers = {**bearer(token_of(server, server.client(tenant))), "Content-Type": "application/json"}
    _, made = _exchange(
        server, "POST", "/v1/memories", headers, json.dumps({"agentID": "a", "invokerID": "i", "content": "hello"})
    )
    target = f"/v1/memories({json.loads(made)['id']})"
    assert _exchange(server, "GET", target, headers)[0] == 200
    assert _exchange(server, "GET", target.replace("(", "('").replace(")", "')"), headers)[0] == 200
    assert _exchange(server, "DELETE", target, {**headers, "Content-Length": "0"}) == (204, b"")
    assert _exchange(server, "DELETE", target, {**headers, "Content-Length": "0"})[0] == 404


def _exchange(
    server: Server, method: str, target: str, headers: dict[str, str], body: str | None = None
) -> tuple[int, bytes]:
    """Send a request with exactly this target, which an HTTP library would normalise."""
    connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=30)
    try:
        connection.putrequest(method, target)
        for name, value in headers.items():
            connection.putheader(name, value)
        if body is not None:
            connection.putheader("Content-Length", str(len(body.encode())))
        connection.endheaders(None if body is None else body.encode())
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()
