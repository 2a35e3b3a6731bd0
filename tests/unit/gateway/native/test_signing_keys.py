"""A key's holder can renew its grant over HTTP until the key is revoked."""

from __future__ import annotations

from typing import Any

import pytest

from mnemolog.domain.integrity.signatures import AHEAD, SigningKey, read_grant, renewal_message
from mnemolog.domain.ports.queries import KeyRow
from mnemolog.domain.values.times import DAY, to_text
from tests.support.gateway_fakes import NOW, Server, World
from tests.support.signing import ACTOR, AGENT, granted

pytestmark = pytest.mark.unit


def row(tenant: str = "acme", key: SigningKey = AGENT) -> KeyRow:
    """Return a valid key."""
    return KeyRow(id="k-1", tenant=tenant, actor=ACTOR, public_key=key.public, created=NOW)


def grants(tenant: str, actor: str, identifier: str, key: str) -> tuple[str, str]:
    """Grant a key for a day."""
    assert key == AGENT.public
    return granted(tenant=tenant, actor=actor, identifier=identifier, ends=NOW + DAY), to_text(NOW + DAY)


def asked(key: SigningKey = AGENT, tenant: str = "acme", at: int = NOW, identifier: str = "k-1") -> dict[str, str]:
    time = to_text(at)
    return {"tenant": tenant, "time": time, "signature": key.sign(renewal_message(tenant, identifier, time))}


def test_a_valid_signing_key_can_renew_its_grant() -> None:
    world = World(keys_by_id={"k-1": [row("other", SigningKey(b"o" * 32)), row()]})
    answer = Server(world, grants=grants).send("POST", "/keys/k-1/grant", json=asked())
    assert answer.status_code == 200
    assert answer.json()["ends"] == to_text(NOW + DAY)
    grant = read_grant(answer.json()["grant"])
    assert grant is not None
    assert (grant.tenant, grant.actor, grant.id, grant.key) == ("acme", ACTOR, "k-1", AGENT.public)
    assert answer.headers["cache-control"] == "no-store"


@pytest.mark.parametrize(
    "body",
    [
        asked(SigningKey(b"x" * 32)),
        asked(tenant="other"),
        asked(identifier="k-2"),
        asked(at=NOW - AHEAD - 1),
        asked(at=NOW + AHEAD + 1),
        {**asked(), "time": to_text(NOW + 1)},
        {**asked(), "time": "now"},
        {**asked(), "signature": "no hex"},
        {**asked(), "signature": ""},
    ],
)
def test_guarantee_8_an_invalid_renewal_request_returns_401(body: dict[str, str]) -> None:
    """The response does not say whether the key, tenant, id, time or signature was wrong."""
    world = World(keys_by_id={"k-1": [row()]})
    assert Server(world, grants=grants).send("POST", "/keys/k-1/grant", json=body).status_code == 401


def test_a_revoked_key_cannot_renew_its_grant() -> None:
    server = Server(World(), grants=grants)
    revoked = server.send("POST", "/keys/k-1/grant", json=asked())
    never = server.send("POST", "/keys/k-9/grant", json=asked(identifier="k-9"))
    assert (revoked.status_code, revoked.json()) == (never.status_code, never.json()) == (401, never.json())


@pytest.mark.parametrize("body", [{}, {"tenant": 1}, {**asked(), "signature": None}])
def test_guarantee_10_a_malformed_request_is_refused(body: dict[str, Any]) -> None:
    server = Server(World(keys_by_id={"k-1": [row()]}), grants=grants)
    answer = server.send("POST", "/keys/k-1/grant", json=body)
    assert answer.status_code == 400
    assert answer.json()["error"]["message"]


def test_an_oversized_renewal_request_is_rejected_without_being_read() -> None:
    """The caller is unknown until the signature is checked, so the work for a request must be small."""
    server = Server(World(keys_by_id={"k-1": [row()]}), grants=grants)
    answer = server.send("POST", "/keys/k-1/grant", json={**asked(), "more": "x" * (64 << 10)})
    assert (answer.status_code, "longer than" in answer.text) == (400, True)


def test_a_server_without_an_authority_key_names_the_missing_setting() -> None:
    answer = Server(World(keys_by_id={"k-1": [row()]})).send("POST", "/keys/k-1/grant", json=asked())
    assert answer.status_code == 404
    assert "MNEMOLOG_AUTHORITY_KEY" in answer.json()["error"]["message"]
