"""`Call`, which is passed to every handler and provides the request, its principal and the use cases.

The runtime provides use cases and settings (`Gateway`); the gateway reads no configuration.
1. A handler returns a response or raises `Problem`. It never builds the body of an error.
2. `Call.headers` are sent with every response, including errors.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from starlette.requests import Request

from mnemolog.domain.values.rules import COMMAND_LIMIT
from mnemolog.gateway.auth.oidc import Issuer
from mnemolog.gateway.auth.rate_limit import Limits
from mnemolog.gateway.auth.refusals import RefusalLog
from mnemolog.gateway.openai.chat import Chat
from mnemolog.service.context import Context, Principal
from mnemolog.service.services import Services

_KEY_BYTES = 32


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewaySettings:
    """Settings of the HTTP interface. `write_wait` and `position_wait` are timeouts in seconds.

    `token_key` signs the tokens issued by `/oauth/token`. If `no_auth` is true, every caller acts as `no_auth_user` in
    `no_auth_tenant`, with all rights. `no_auth_anywhere` also accepts host names that others could have registered.
    `metrics_token` grants access to `/metrics`. `max_body` is in bytes. `tenant_rate` is each tenant's limit in
    requests per second, or 0 for no limit.
    """

    token_key: bytes = field(repr=False)
    token_seconds: int = 43_199
    no_auth: bool = False
    no_auth_anywhere: bool = False
    no_auth_tenant: str = "local"
    no_auth_user: str = "local"
    write_wait: float = 10.0
    position_wait: float = 10.0
    metrics_token: str = field(default="", repr=False)
    max_body: int = COMMAND_LIMIT
    tenant_rate: int = 0
    tenant_burst: int = 0
    console: bool = False
    mcp_origins: frozenset[str] = frozenset()

    def __post_init__(self) -> None:
        """Raise ValueError if the token key is too short for HMAC-SHA-256 (RFC 7518 §3.2)."""
        if not self.no_auth and len(self.token_key) < _KEY_BYTES:
            message = f"the token key must have {_KEY_BYTES} bytes or more, not {len(self.token_key)}"
            raise ValueError(message)


RedeemLink = Callable[[str], str | None]
"""A function that returns the tenant for a one-time code, or None if the code is invalid, used or expired."""
RenderMetrics = Callable[[], Awaitable[bytes]]
"""Returns the metrics of the process in Prometheus' text format."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Gateway:
    """The handlers' shared dependencies. `clock()` returns µs since 1970, and `entropy(n)` returns n random bytes."""

    services: Services
    settings: GatewaySettings
    limits: Limits
    clock: Callable[[], int]
    entropy: Callable[[int], bytes]
    metrics: RenderMetrics | None = None
    issuer: Issuer | None = None
    redeem_link: RedeemLink | None = None
    chat: Chat | None = None
    refusals: RefusalLog = field(default_factory=RefusalLog)


@dataclass(slots=True)
class Call:
    """One request."""

    gateway: Gateway
    request: Request
    context: Context
    authenticate_again: Callable[[], Awaitable[object]]
    """Raises ServiceError if the credential is no longer valid, and Unavailable if it cannot be checked now."""
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def principal(self) -> Principal:
        """The authenticated caller."""
        return self.context.principal

    @property
    def services(self) -> Services:
        """The use cases."""
        return self.gateway.services
