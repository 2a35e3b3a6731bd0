"""Tokens are issued to the right clients, grant only their access, and stop working when they should."""

from __future__ import annotations

import base64
from typing import Any

import jwt
import pytest

from mnemolog.domain.aggregates.access import hash_user, token_of
from tests.support.gateway_fakes import API_TOKEN, KEY, NOW, Server, World, client_row, sha256, token_row

pytestmark = pytest.mark.unit

FORM = {"grant_type": "client_credentials", "client_id": "planner", "client_secret": "secret"}
ODD = "p%2B ss:w+\xf6rd"


def basic(client: str, secret: str, encoding: str = "utf-8") -> dict[str, str]:
    return {"authorization": "Basic " + base64.b64encode(f"{client}:{secret}".encode(encoding)).decode()}


def claims(response: Any) -> dict[str, Any]:
    options: Any = {"verify_exp": False}
    found: dict[str, Any] = jwt.decode(response.json()["access_token"], KEY, ["HS256"], options)
    return found


# ---- /oauth/token ----------------------------------------------------------------------------------------------------


def test_both_form_and_basic_auth_credentials_obtain_a_token() -> None:
    """The newer SDK sends its credentials in the form, the older one as HTTP Basic."""
    server = Server()
    for response in (
        server.send("POST", "/oauth/token", data=FORM),
        server.send(
            "POST", "/oauth/token", data={"grant_type": FORM["grant_type"]}, headers=basic("planner", "secret")
        ),
    ):
        assert response.status_code == 200
        body = response.json()
        assert (body["token_type"], body["expires_in"]) == ("bearer", 43_199)
        assert claims(response)["tenant"] == "acme"
        assert response.headers["content-type"] == "application/json"


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1"])
def test_a_basic_auth_secret_is_accepted_raw_or_percent_encoded(encoding: str) -> None:
    """RFC 6749 requires percent-encoding, but a raw secret with a colon, plus or percent sign also works."""
    server = Server(World(clients_by_id={"planner": [client_row(secret_sha256=sha256(ODD))]}))
    grant = {"grant_type": "client_credentials"}
    assert server.send("POST", "/oauth/token", data=grant, headers=basic("planner", ODD, encoding)).status_code == 200
    encoded = "p%252B+ss%3Aw%2B%C3%B6rd"
    assert server.send("POST", "/oauth/token", data=grant, headers=basic("planner", encoded)).status_code == 200
    assert server.send("POST", "/oauth/token", data=FORM | {"client_secret": ODD}).status_code == 200


@pytest.mark.parametrize(
    ("request_", "status", "error"),
    [
        ({"data": FORM | {"client_secret": "wrong"}}, 401, "invalid_client"),
        ({"data": FORM | {"client_id": "nobody"}}, 401, "invalid_client"),
        ({"data": FORM | {"client_id": "a/b?\udcff".encode("utf-8", "replace").decode()}}, 401, "invalid_client"),
        ({"data": {"grant_type": "client_credentials"}}, 401, "invalid_client"),
        (
            {"data": {"grant_type": "client_credentials"}, "headers": {"authorization": "Basic !"}},
            401,
            "invalid_client",
        ),
        ({"data": {"grant_type": "client_credentials"}, "headers": {"authorization": "Basic"}}, 401, "invalid_client"),
        ({"data": FORM | {"grant_type": "password"}}, 400, "unsupported_grant_type"),
        ({"data": {}}, 400, "invalid_request"),
        ({"content": b"grant_type=%ff"}, 400, "invalid_request"),
        ({"content": b"\xff"}, 400, "invalid_request"),
        ({"content": b"grant_type=a&grant_type=b"}, 400, "invalid_request"),
        ({"content": b"x" * 100_000}, 400, "invalid_request"),
    ],
)
def test_a_refused_token_request_gets_an_oauth_error_with_a_description(
    request_: dict[str, Any], status: int, error: str
) -> None:
    response = Server().send("POST", "/oauth/token", **request_)
    assert (response.status_code, response.json()["error"]) == (status, error)
    assert response.json()["error_description"]
    assert response.headers["content-type"] == "application/json"


def test_the_secret_distinguishes_clients_with_the_same_id() -> None:
    """Two tenants may choose the same client id."""
    rows = [client_row(), client_row(tenant="globex", secret_sha256=sha256("other"))]
    server = Server(World(clients_by_id={"planner": rows}))
    assert claims(server.send("POST", "/oauth/token", data=FORM))["tenant"] == "acme"
    assert claims(server.send("POST", "/oauth/token", data=FORM | {"client_secret": "other"}))["tenant"] == "globex"


def test_the_host_name_selects_the_subscriber() -> None:
    """The token carries the subscriber's tenant, which then owns every write."""
    row = client_row(identity_zone="provider", subscribers=["globex"])
    server = Server(World(clients_by_id={"planner": [row]}))
    response = server.send("POST", "/oauth/token", data=FORM, headers={"host": "globex.localhost:18080"})
    assert claims(response)["tenant"] == "acme/globex"
    headers = {"authorization": "Bearer " + response.json()["access_token"]}
    memory = {"agentID": "a", "invokerID": "i", "content": "c"}
    assert server.send("POST", "/v1/memories", json=memory, headers=headers).status_code == 201
    assert server.world.envelopes[0].tenant == "acme/globex"
    refused = server.send("POST", "/oauth/token", data=FORM, headers={"host": "initech.localhost"})
    assert (refused.status_code, refused.json()["error"]) == (401, "invalid_client")


def test_an_unavailable_credential_store_returns_503_instead_of_rejecting_the_client() -> None:
    response = Server(World(away=True)).send("POST", "/oauth/token", data=FORM)
    assert (response.status_code, response.json()["error"]) == (503, "temporarily_unavailable")


# ---- tokens ----------------------------------------------------------------------------------------------------------


def test_a_client_token_works_until_it_expires() -> None:
    server = Server()
    headers = server.bearer()
    assert server.send("GET", "/v1/memories", headers=headers).status_code == 200
    server.now += 43_199 * 1_000_000
    assert server.send("GET", "/v1/memories", headers=headers).status_code == 401


@pytest.mark.parametrize("rows", [[], [client_row(created=1)], [client_row(tenant="globex")]])
def test_a_revoked_or_replaced_client_is_rejected_immediately(rows: list[Any]) -> None:
    server = Server()
    headers = server.bearer()
    server.world.clients_by_id["planner"] = rows
    response = server.send("GET", "/v1/memories", headers=headers)
    assert response.status_code == 401
    assert response.json()["error"]["message"]


def test_a_token_reflects_its_clients_current_permissions() -> None:
    """Only an admin client may change the retention policy. Others get 403, which no SDK retries."""
    server = Server(World(clients_by_id={"planner": [client_row(admin=False)]}))
    response = server.sap("PATCH", "/v1/admin/retentionConfig", json={"messageDays": 1})
    assert response.status_code == 403
    assert server.world.envelopes == []
    assert server.sap("GET", "/v1/admin/retentionConfig").status_code == 200


def forged() -> list[str]:
    """Return invalid authorization headers."""
    good = {"sub": "planner", "tenant": "acme", "zone": "acme", "made": client_row()["created"], "exp": 9_999_999_999}
    deep = base64.urlsafe_b64encode(b"[" * 4_000).decode().rstrip("=")
    return [
        "",
        "Bearer",
        "Bearer x",
        "Bearer a.b.c",
        f"Bearer {deep}.{deep}.{deep}",
        "Bearer " + jwt.encode(good, b"z" * 32, "HS256"),
        "Bearer " + jwt.encode(good, "", "none"),
        "Bearer " + jwt.encode({**good, "exp": "x"}, KEY, "HS256"),
        "Bearer " + jwt.encode({**good, "exp": 10**30, "zone": "globex"}, KEY, "HS256"),
        "Bearer " + jwt.encode({k: v for k, v in good.items() if k != "tenant"}, KEY, "HS256"),
        "Bearer " + jwt.encode({**good, "sub": 7}, KEY, "HS256"),
        "Bearer " + "x" * 100_000,
        "Basic " + base64.b64encode(b"planner:secret").decode(),
        "Bearer \xff\xfe",
    ]


@pytest.mark.parametrize("header", forged())
def test_a_forged_token_returns_401_on_v1(header: str) -> None:
    """The response needs a body, because an empty one would look like success."""
    response = Server().send("GET", "/v1/memories", headers={"authorization": header.encode("latin-1")})
    assert response.status_code == 401
    assert response.json()["error"]["code"] == "401"


@pytest.mark.parametrize("header", forged())
def test_a_forged_token_returns_401_on_api_v2(header: str) -> None:
    response = Server().send("GET", "/api/v2/version/", headers={"authorization": header.encode("latin-1")})
    assert response.status_code == 401
    assert isinstance(response.json()["detail"], str)


def test_both_kinds_of_token_work_on_every_api() -> None:
    server = Server()
    users = [{"authorization": f"{scheme} {API_TOKEN}"} for scheme in ("Token", "Bearer", "token")]
    for headers in (server.bearer(), *users):
        for path in ("/api/v2/version/", "/api/v2/memory/", "/v1/memories"):
            assert server.send("GET", path, headers=headers).status_code == 200


def test_a_user_token_is_bound_to_the_user_name_embedded_in_it() -> None:
    """The log stores only a hash of the name. Changing the name in a token makes it invalid."""
    server, token = Server(), token_of("secret", "ada")
    row = token_row(user=None, user_sha256=hash_user("t1", "ada"))
    server.world.tokens = {sha256(token): row}
    server.sap("POST", "/v1/memories", json={"agentID": "a", "invokerID": "bob", "content": "c"})
    memory = {"agentID": "a", "invokerID": "ada", "content": "c"}
    headers = {"authorization": f"Token {token}"}
    assert server.send("POST", "/v1/memories", json=memory, headers=headers).status_code == 201
    assert server.send("POST", "/v1/memories", json=memory | {"invokerID": "bob"}, headers=headers).status_code == 403
    assert server.api("POST", "memory/new/", headers=headers).json()["userId"] == "ada"
    other = {"authorization": "Token " + token_of("secret", "bob")}
    assert server.api("GET", "memory/", headers=other).status_code == 401
    server.world.tokens[sha256("secret")] = row
    assert server.api("GET", "memory/", headers={"authorization": "Token secret"}).status_code == 401


def test_a_credential_expires_exactly_at_its_time() -> None:
    server = Server()
    server.world.tokens = {sha256(API_TOKEN): token_row(ends=NOW + 5)}
    server.world.clients_by_id = {"planner": [client_row(ends=NOW + 5)]}
    client, token = server.bearer(), {"authorization": f"Token {API_TOKEN}"}
    assert [server.send("GET", "/v1/memories", headers=one).status_code for one in (client, token)] == [200, 200]
    server.now = NOW + 5
    assert [server.send("GET", "/v1/memories", headers=one).status_code for one in (client, token)] == [401, 401]
    assert server.send("POST", "/oauth/token", data=FORM).status_code == 401


def test_another_tenants_or_users_space_is_not_found() -> None:
    """The token's tenant and user decide what is visible (guarantee 8)."""
    server = Server()
    space = server.api("POST", "memory/new/").json()["memorySpaceId"]
    for row in (token_row(user="bob"), token_row(tenant="globex")):
        server.world.tokens[sha256("other")] = row
        headers = {"authorization": "Token other"}
        assert server.api("GET", f"memory/{space}/", headers=headers).status_code == 404
        assert server.api("GET", f"memory/{space}/sessions/", headers=headers).status_code == 404
        assert server.api("GET", "memory/", headers=headers).json()["total"] == 0


def test_without_authentication_everyone_uses_the_local_tenant() -> None:
    """In this development mode, a client that sends credentials also works unchanged."""
    server = Server(no_auth=True, token_key=b"")
    memory = {"agentID": "a", "invokerID": "i", "content": "c"}
    assert server.send("POST", "/v1/memories", json=memory).status_code == 201
    assert server.send("POST", "/v1/memories", json=memory, headers={"authorization": "Bearer x"}).status_code == 201
    assert server.send("PATCH", "/v1/admin/retentionConfig", json={"memoryDays": 1}).status_code == 200
    space = server.send("POST", "/api/v2/memory/new/").json()
    assert (space["tenantId"], space["userId"]) == ("local", "local")
    assert {(e.tenant, e.actor) for e in server.world.envelopes} == {("local", "anonymous")}
    assert server.send("POST", "/oauth/token", data=FORM).json()["token_type"] == "bearer"


def test_a_short_signing_key_is_refused_at_startup() -> None:
    with pytest.raises(ValueError, match="32 bytes"):
        Server(token_key=b"short")
