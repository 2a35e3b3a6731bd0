"""Turn the address that a server listens on into a URL that a client can open."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address


def format_url(host: str, port: int) -> str:
    """Return the HTTP URL of a host and port."""
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"


def format_local_url(host: str, port: int) -> str:
    """Return a server's URL for clients on the same machine. Browsers cannot open a wildcard such as 0.0.0.0."""
    with suppress(ValueError):  # The host is a name.
        if ip_address(host or "0.0.0.0").is_unspecified:  # noqa: S104 -- compared, not listened on
            host = "::1" if ":" in host else "127.0.0.1"
    return format_url(host, port)
