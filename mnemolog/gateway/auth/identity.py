"""Resolve the tenant of a client's token request.

1. A client without an identity zone belongs to its own tenant T, whatever the host name is.
2. For a client with a zone, the first label of the host name decides. The zone itself, an IP address or a single label
   means T. Any other RFC 1123 label L means the subscriber T/L, so a label never leads to another provider's tenant.
3. If `subscribers` is set, other labels are refused. Invalid host names are always refused.
"""

from __future__ import annotations

import ipaddress
import re

from mnemolog.domain.ports.queries import ClientRow

_LABEL = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?")
_HOST = re.compile(r"(?P<name>\[[^\[\]]*\]|[^:\[\]]*)(?::[0-9]*)?")


def resolve_token_tenant(client: ClientRow, host: str) -> str | None:
    """Return the tenant of a token request, or None if the host matches none of this client's tenants."""
    home_tenant = client["tenant"]
    zone = client["identity_zone"]
    if zone is None:
        return home_tenant
    labels = labels_of(host)
    if labels is None:
        return None
    if len(labels) == 1 or labels[0] == zone:
        return home_tenant
    subscribers = client["subscribers"]
    if labels[-1].isdigit() or not all(_LABEL.fullmatch(label) for label in labels):
        return None
    if subscribers is not None and labels[0] not in subscribers:
        return None
    return f"{home_tenant}/{labels[0]}"


def labels_of(host: str) -> list[str] | None:
    """Split a host name into DNS labels, or return None if it is invalid. An IP address counts as one label."""
    match = _HOST.fullmatch(host.strip().lower())
    if match is None:
        return None
    name = match["name"].removesuffix(".")
    return [name] if _is_ip(name) else name.split(".")


def _is_ip(name: str) -> bool:
    try:
        ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return False
    return True
