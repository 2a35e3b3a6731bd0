"""Console sign-in at the OIDC issuer: the authorization code flow with PKCE, state and nonce.

1. The issuer redirects the browser to the console's page, which passes the code to the gateway. So all cookies stay
   `SameSite=Strict`, and the gateway itself never redirects during a sign-in.
2. A cookie proves that the same browser started the sign-in. The PKCE verifier and the nonce are derived from its state
   and the gateway's key, so any gateway with that key can finish the sign-in.
3. The access token determines the tenant, user and rights, as on all other routes. If it is not meant for this server,
   the ID token is used instead, because some issuers only issue access tokens for their own services.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import logging
import re
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import urlencode

import jwt

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import SECOND
from mnemolog.gateway.auth import oidc
from mnemolog.gateway.call import Gateway
from mnemolog.gateway.responses import Problem
from mnemolog.service.context import Principal
from mnemolog.service.errors import Failure, ServiceError, invalid

LOGIN_SECONDS = 600
"""The sign-in timeout in seconds."""
_log = logging.getLogger("mnemolog.gateway")
_ALGORITHM = "HS256"
_PAGE = re.compile(r"(?P<origin>https?://[^/?#\s]+)(/[^?#\s]*)?/console")
"""The console's URL, possibly under a path prefix: "https://example.com/memory/console"."""
_QUOTED_CHARACTERS = 300
_ISSUER_UNREACHABLE = (
    "the identity provider cannot be reached (see the server's log); try again shortly, or use a token"
)
_STALE_LOGIN = (
    "this sign-in was not started in this browser, is already complete, or took more than ten minutes; sign in again"
)
_INVALID_ANSWER = "the identity provider's response is not valid (see the server's log); sign in again"
_CLIENT_HINT = "; compare MNEMOLOG_OIDC_CLIENT and MNEMOLOG_OIDC_CLIENT_SECRET with the client there"
_MISSING_CLAIMS = (
    "the identity provider authenticated you, but does not say whose data you may see; "
    "ask the operator to check the server's log"
)
_MIN_PRUNED_IDS = 10_000


class SpentIds:
    """An in-process deny list of ids. An id may be evicted once it has expired anyway."""

    def __init__(self) -> None:
        self._ends: dict[str, int] = {}
        self._prune_at_ids = _MIN_PRUNED_IDS

    def add(self, identifier: str, ends: int, now: int) -> None:
        """Deny an id until at least `ends`. Both timestamps are in seconds."""
        if len(self._ends) >= self._prune_at_ids:
            self._ends = {name: until for name, until in self._ends.items() if until > now}
            # Doubling the threshold keeps the amortized cost of a call constant, even if no id has expired.
            self._prune_at_ids = max(_MIN_PRUNED_IDS, 2 * len(self._ends))
        self._ends[identifier] = ends

    def __contains__(self, identifier: str) -> bool:
        return identifier in self._ends


class PendingLogin(NamedTuple):
    """A sign-in in progress: where to send the browser, and the cookie needed to finish."""

    url: str
    cookie: str


class IssuerLogin:
    """Starts and finishes sign-ins with the gateway's OIDC issuer."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._key = hmac.digest(gateway.settings.token_key, b"mnemolog console sign-in", "sha256")
        self._spent = SpentIds()

    def _require_issuer(self) -> tuple[oidc.Issuer, oidc.Provider]:
        issuer = self._gateway.issuer
        if issuer is None or issuer.provider is None:
            detail = "sign-in with an identity provider is disabled: MNEMOLOG_OIDC_CLIENT is not set"
            raise Problem(Reason.NOT_FOUND, detail)
        return issuer, issuer.provider

    async def begin(self, page: Any, origin: str | None) -> PendingLogin:
        """Start a sign-in that returns to `page`, the console's URL as the browser sees it. Raises ServiceError."""
        issuer, provider = self._require_issuer()
        page_match = _PAGE.fullmatch(page) if isinstance(page, str) else None
        if page_match is None or origin not in {None, page_match["origin"]}:
            message = "page must be the URL of this console"
            raise invalid(message, "body")

        state = self._gateway.entropy(16).hex()
        try:
            address = await provider.address()
        except Unavailable:
            raise Problem(Failure.AWAY, _ISSUER_UNREACHABLE) from None

        challenge = _encode_base64(hashlib.sha256(self._derive_secret("verifier", state).encode()).digest())
        parameters = {
            **dict(issuer.login_parameters),
            "response_type": "code",
            "client_id": provider.client,
            "redirect_uri": page,
            "scope": issuer.scope,
            "state": state,
            "nonce": self._derive_secret("nonce", state),
            "code_challenge": challenge,
            "code_challenge_method": "S256",
        }
        cookie = jwt.encode({"state": state, "page": page, "began": self._read_clock()}, self._key, _ALGORITHM)
        return PendingLogin(f"{address}{'&' if '?' in address else '?'}{urlencode(parameters)}", cookie)

    async def finish(self, cookie: str, state: str, code: str, sender: str | None) -> Principal:
        """Redeem an authorization code, and return the principal. Raises Problem if the sign-in fails.

        `sender` is the issuer named in the authorization response, if any.
        """
        issuer, provider = self._require_issuer()
        page = self._find_start_page(cookie, state)
        if page is None or state in self._spent:
            raise Problem(Failure.UNAUTHENTICATED, _STALE_LOGIN)
        if sender not in {None, issuer.url}:  # RFC 9207
            reason = f"the response is from the issuer {ascii(sender)[:_QUOTED_CHARACTERS]}, not {issuer.url!r}"
            raise _refuse_answer(reason)

        # The state is marked as spent before the first await, so a concurrent request with it is rejected.
        self._spent.add(state, self._read_clock() + LOGIN_SECONDS, self._read_clock())
        verifier = self._derive_secret("verifier", state)
        form = {"grant_type": "authorization_code", "code": code, "redirect_uri": page, "code_verifier": verifier}
        try:
            tokens = await provider.redeem(form)
            if "error" in tokens:
                _log.warning(
                    "the issuer returned no tokens for a sign-in: %a (%.300a)%s",
                    _extract_reason(tokens),
                    tokens["error"],
                    _CLIENT_HINT if tokens["error"] in {"invalid_client", "unauthorized_client"} else "",
                )
                raise Problem(Failure.UNAUTHENTICATED, f"the identity provider refused: {_extract_reason(tokens)}")
            return await self._verify_login(issuer, provider, tokens, self._derive_secret("nonce", state))
        except Unavailable:
            raise Problem(Failure.AWAY, _ISSUER_UNREACHABLE) from None

    def _find_start_page(self, cookie: str, state: str) -> str | None:
        """Return the page where a sign-in began, or None if the cookie is invalid, expired or for another state."""
        try:
            claims = jwt.decode(cookie, self._key, [_ALGORITHM])
        except (jwt.PyJWTError, ValueError, RecursionError):
            return None
        is_same_state = hmac.compare_digest(claims["state"].encode(), state.encode(errors="replace"))
        return str(claims["page"]) if is_same_state and self._read_clock() < claims["began"] + LOGIN_SECONDS else None

    async def _verify_login(
        self, issuer: oidc.Issuer, provider: oidc.Provider, tokens: Mapping[str, Any], nonce: str
    ) -> Principal:
        """Verify the ID token, and return the principal from the access token, or else from the ID token.

        Raises Problem if the ID token is invalid or from another sign-in, or if the claims give no principal.
        """
        now = self._gateway.clock()
        id_claims = await oidc.verify_token(issuer, str(tokens.get("id_token")), now, provider.client)
        if isinstance(id_claims, oidc.Invalid):
            reason = f"the ID token is not valid: {id_claims.why or 'it cannot be read'}"
            raise _refuse_answer(reason)
        if id_claims.get("nonce") != nonce or id_claims.get("azp", provider.client) != provider.client:
            reason = "the ID token was issued for another sign-in or client"
            raise _refuse_answer(reason)

        access_claims = await oidc.verify_token(
            issuer, str(tokens.get("access_token")), now, issuer.audience, issuer.client_ids
        )
        if isinstance(access_claims, oidc.Invalid):
            claims_source = f"ID token (not the access token: {access_claims.why or 'it is not for others to read'})"
            claims = id_claims
        elif not _is_same_person(access_claims, id_claims):
            claims_source = "ID token (the access token belongs to another user)"
            claims = id_claims
        else:
            claims_source = "access token"
            claims = access_claims

        principal = oidc.read_principal(issuer, claims)
        if isinstance(principal, oidc.Invalid):
            _log.warning(
                "a user signed in through OIDC, but cannot be authorized with the %s: %s; see docs/operate/identity.md",
                claims_source,
                principal.why,
            )
            raise Problem(Failure.UNAUTHENTICATED, _MISSING_CLAIMS)
        if oidc.claim(claims, issuer.roles) is None:
            _log.info(
                "a user signed in through OIDC without roles: no claim %s (MNEMOLOG_OIDC_ROLES_CLAIM) in the %s",
                issuer.roles,
                claims_source,
            )
        return principal

    def _read_clock(self) -> int:
        return self._gateway.clock() // SECOND

    def _derive_secret(self, purpose: str, state: str) -> str:
        return _encode_base64(hmac.digest(self._key, f"{purpose} {state}".encode(errors="replace"), "sha256"))


def _is_same_person(access: Mapping[str, Any], identity: Mapping[str, Any]) -> bool:
    """Return whether an access token and an ID token belong to the same person.

    Okta puts the ID token's subject in the access token's `uid`. Entra ID uses a different subject for each app, but
    the same `oid`.
    """
    if identity["sub"] in (access["sub"], access.get("uid")):
        return True
    return bool(identity.get("oid")) and all(access.get(name) == identity.get(name) for name in ("oid", "tid"))


def _encode_base64(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).rstrip(b"=").decode()


def _refuse_answer(reason: str) -> ServiceError:
    _log.warning(
        "a user could not sign in through OIDC: %s; if this repeats, check the MNEMOLOG_OIDC_* settings", reason
    )
    return Problem(Failure.UNAUTHENTICATED, _INVALID_ANSWER)


def _extract_reason(answer: Mapping[str, Any]) -> str:
    return str(answer.get("error_description") or answer["error"])[:_QUOTED_CHARACTERS]
