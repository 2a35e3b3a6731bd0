"""How the sequencer handles a tenant's credentials."""

from __future__ import annotations

from typing import Any

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates import access
from mnemolog.domain.aggregates.access import (
    ClientCreated,
    ClientRevoked,
    KeyCreated,
    KeyRevoked,
    TokenCreated,
    TokenRevoked,
)
from mnemolog.domain.aggregates.state import AccessState
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.outcomes import Reason
from tests.support.given import given
from tests.support.sample_commands import (
    SHA,
    create_client,
    create_key,
    create_token,
    revoke_client,
    revoke_key,
    revoke_token,
)

pytestmark = pytest.mark.unit


def test_a_client_is_created_and_revoked() -> None:
    story = given(create_client(roles=["auditor"]))
    story.then(ClientCreated(client="sb", secret_sha256=SHA, roles=["auditor"]))
    assert story.facts[0].slot == slot_of("acme")
    story.when(create_client()).refused(Reason.KEY_TAKEN)
    story.when(create_client(), tenant="other").then(ClientCreated)
    story.when(revoke_client()).then(ClientRevoked(client="sb"))
    story.when(revoke_client()).refused(Reason.NOT_FOUND)
    story.when(create_client()).then(ClientCreated)
    assert [fact.version for fact, _ in story.log if fact.tenant == "acme"] == [0, 1, 2]


def test_a_token_is_created_and_revoked() -> None:
    story = given(create_client("x"), create_token("x", user="u1"))
    story.then(TokenCreated(token="x", token_sha256=SHA, user="u1"))
    story.when(create_token("x")).refused(Reason.KEY_TAKEN)
    story.when(revoke_token("y")).refused(Reason.NOT_FOUND)
    story.when(revoke_token("x")).then(TokenRevoked(token="x"))
    assert story.body("acme/access") == AccessState(clients=("x",))


def test_a_signing_key_is_created_and_revoked() -> None:
    story = given(create_key("x", "agent/a")).then(KeyCreated(key="x", public_key=SHA, actor="agent/a"))
    story.when(create_key("x")).refused(Reason.KEY_TAKEN)
    assert story.body("acme/access") == AccessState(keys=("x",))
    story.when(revoke_key("y")).refused(Reason.NOT_FOUND)
    story.when(revoke_key("x")).then(KeyRevoked(key="x"))
    assert story.body("acme/access") == AccessState()


@pytest.mark.parametrize("actor", ["operator/cli", "worker/eraser", "client/sb", "token/t", "oidc/0"])
def test_guarantee_8_a_key_cannot_be_created_for_an_internal_actor(actor: str) -> None:
    """Keys are for agents, not for gateways, workers or operators."""
    given().when(create_key(actor=actor)).refused(Reason.INVALID)


def test_guarantee_8_another_tenant_cannot_revoke_a_credential() -> None:
    story = given(create_client())
    story.when(revoke_client(), tenant="evil").refused(Reason.NOT_FOUND)


@pytest.mark.parametrize("client", ["", "a b", "a/b", "é", "x" * 129, "a\n"])
def test_guarantee_10_a_credential_id_allows_only_url_safe_characters(client: str) -> None:
    """Credential ids appear in URLs and logs."""
    with pytest.raises(ValidationError):
        create_client(client)


@pytest.mark.parametrize(
    "fields", [{"identity_zone": "a.b"}, {"identity_zone": "A"}, {"subscribers": ["-a"]}, {"roles": ["root"]}]
)
def test_guarantee_10_invalid_zones_subscribers_and_roles_are_rejected(fields: dict[str, Any]) -> None:
    with pytest.raises(ValidationError):
        create_client(**fields)


@pytest.mark.parametrize("right", sorted(access.RIGHTS - {"person"}))
def test_a_token_has_only_the_right_that_its_role_names(right):
    assert access.token_rights(None, [right]) == access.token_rights(None, [right, "reader"]) == {right}
    assert access.token_rights(None, ["reader"]) == {"program"}
    assert access.token_rights("ann", [right]) == {"person"}
