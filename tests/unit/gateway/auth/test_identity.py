"""How the host name determines the tenant of a token request."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.gateway.auth.identity import resolve_token_tenant
from tests.support.gateway_fakes import client_row

pytestmark = pytest.mark.unit


@given(st.text())
def test_hostname_is_ignored_for_a_client_without_an_identity_zone(host: str) -> None:
    assert resolve_token_tenant(client_row(), host) == "acme"


@pytest.mark.parametrize(
    ("host", "tenant"),
    [
        ("provider.localhost", "acme"),
        ("provider.localhost:18080", "acme"),
        ("PROVIDER.localhost", "acme"),
        ("globex.localhost:18080", "acme/globex"),
        ("Globex.LocalHost", "acme/globex"),
        ("globex.localhost.", "acme/globex"),
        ("a.b.c.d", "acme/a"),
        ("x" * 63 + ".host", "acme/" + "x" * 63),
        ("localhost", "acme"),
        ("localhost:8080", "acme"),
        ("", "acme"),
        ("127.0.0.1:8080", "acme"),
        ("[::1]:8080", "acme"),
        ("[::1]", "acme"),
        ("x" * 64 + ".host", None),
        ("-a.host", None),
        ("a_b.host", None),
        (".host", None),
        ("a..host", None),
        ("user@globex.host", None),
        ("globex.host/x", None),
        ("acme/globex.host", None),
        ("globex.host:x", None),
        ("127.0.0.1.2", None),
        ("127.1", None),
        ("[::1", None),
        ("gl\xf6bex.host", None),
    ],
)
def test_subdomain_selects_the_tenant_for_a_client_with_an_identity_zone(host: str, tenant: str | None) -> None:
    """The zone itself, an IP address or a single label selects the provider. Any other label selects a subscriber."""
    assert resolve_token_tenant(client_row(identity_zone="provider"), host) == tenant


def test_a_subscriber_list_restricts_the_accepted_labels() -> None:
    client = client_row(identity_zone="provider", subscribers=["globex"])
    assert resolve_token_tenant(client, "globex.host") == "acme/globex"
    assert resolve_token_tenant(client, "provider.host") == "acme"
    assert resolve_token_tenant(client, "initech.host") is None
    assert resolve_token_tenant(client_row(identity_zone="provider", subscribers=[]), "globex.host") is None


@given(st.text())
def test_no_host_name_selects_a_tenant_outside_the_provider(host: str) -> None:
    tenant = resolve_token_tenant(client_row(identity_zone="provider"), host)
    assert tenant is None or tenant == "acme" or (tenant.startswith("acme/") and tenant.count("/") == 1)
