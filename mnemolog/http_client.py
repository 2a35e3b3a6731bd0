"""HTTP clients for mnemolog's own servers, identity providers and model endpoints.

1. Proxies come from HTTP_PROXY, HTTPS_PROXY and NO_PROXY. Loopback addresses always bypass them.
2. CA certificates come from the system, or from SSL_CERT_FILE and SSL_CERT_DIR, unless `verify` overrides them.
3. Redirects are not followed, so credentials and texts go only to the configured address.
"""

from __future__ import annotations

import ipaddress
import ssl
from contextlib import suppress
from typing import Any
from urllib.request import getproxies, proxy_bypass

import httpx2

from mnemolog.version import __version__

DISCONNECTED = (httpx2.RemoteProtocolError, httpx2.ReadError, httpx2.WriteError)
"""The errors that a request raises if the server closes an idle connection just as it is reused."""


def create_client(
    url: str, *, timeout: float, verify: ssl.SSLContext | None = None, proxies: bool = True
) -> httpx2.Client:
    """Return a client for requests to the host of `url`. Without `proxies` it always connects directly.

    `timeout` applies to connecting, and to each read or write.
    """
    return httpx2.Client(**_build_options(url, timeout, verify, proxies=proxies))


def create_async_client(
    url: str, *, timeout: float, verify: ssl.SSLContext | None = None, proxies: bool = True
) -> httpx2.AsyncClient:
    """Return the async equivalent of `create_client`, for use on a single event loop."""
    return httpx2.AsyncClient(**_build_options(url, timeout, verify, proxies=proxies))


def create_ssl_context(url: str) -> ssl.SSLContext:
    """Return the library's default TLS context, which uses the system's trust store on macOS and Windows.

    Loading CA certificates is slow, so a plain HTTP URL gets a context without any.
    """
    secure = url.lower().startswith("https:")
    return httpx2.create_ssl_context() if secure else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


def parse_server_url(url: str) -> httpx2.URL:
    """Parse a server's base URL, which may have a path. Raises ValueError, whose text never echoes a password."""
    message = "invalid server address: expected a URL such as http://127.0.0.1:8080, without credentials or a query"
    try:
        parsed = httpx2.URL(url)
    except httpx2.InvalidURL:
        raise ValueError(message) from None
    # The shift detects a port above 65535.
    if not parsed.host or parsed.query or parsed.fragment or parsed.userinfo or (parsed.port or 0) >> 16:
        raise ValueError(message)
    return parsed


async def read_body(response: httpx2.Response, limit: int) -> bytes:
    """Read a streamed response. Raises ValueError if it has more than `limit` bytes."""
    body = bytearray()
    async for chunk in response.aiter_bytes():
        body += chunk
        check_size(body, limit)
    return bytes(body)


def check_size(body: bytearray, limit: int) -> None:
    """Raise ValueError if a response has more than `limit` bytes so far."""
    if len(body) > limit:
        message = f"the response exceeds the limit of {limit:,} bytes"
        raise ValueError(message)


def _build_options(url: str, timeout: float, verify: ssl.SSLContext | None, *, proxies: bool) -> dict[str, Any]:
    return {
        "headers": {"user-agent": f"mnemolog/{__version__}"},
        "limits": httpx2.Limits(max_connections=None, max_keepalive_connections=100),
        "timeout": timeout,
        "trust_env": False,
        "proxy": _find_proxy(httpx2.URL(url)) if proxies else None,
        "verify": verify or create_ssl_context(url),
    }


def _find_proxy(url: httpx2.URL) -> str | None:
    """Return the environment's proxy for a URL, or None for a direct connection.

    The library would set up every proxy in the environment, and fail on a SOCKS proxy that is never used.
    """
    proxies = getproxies()
    proxy = proxies.get(url.scheme)
    if not proxy or url.host.rpartition(".")[2] == "localhost" or proxy_bypass(url.netloc.decode()):
        return None
    for network in ("127.0.0.0/8", "0.0.0.0/32", "::/127", *proxies.get("no", "").split(",")):
        with suppress(ValueError):  # a name, not an address
            if ipaddress.ip_address(url.host) in ipaddress.ip_network(network.strip(), strict=False):
                return None
    return proxy if "://" in proxy else f"http://{proxy}"
