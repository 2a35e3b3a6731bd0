"""A test OIDC issuer: a real HTTP server that serves discovery and keys, and records requests.

Users sign in at `/authorize` with one click, and the client redeems each code once at `/token`. Clients can register at
`/register`, but only for the scopes in `OPEN`. A token is valid for us only with the scope `memory`.
"""

from __future__ import annotations

import base64
import hashlib
import html
import itertools
import json
import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any
from urllib.parse import parse_qs, urlencode, urlsplit

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from jwt.algorithms import ECAlgorithm, OKPAlgorithm, RSAAlgorithm

from tests.support.web import WebRequest, served

PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey
AUDIENCE = "mnemolog"
CLIENT, SECRET = "console", "s+cret/=&"
OPEN = frozenset({"openid", "memory", "offline_access"})
_KEYS = itertools.cycle(rsa.generate_private_key(65_537, 2_048) for _ in range(4))
"""A pool of keys, because generating one is slower than most tests. Issuers in the same test get different keys."""


class Issuer:
    """Signs tokens. `keys` holds its published keys by id."""

    def __init__(self, url: str) -> None:
        """Start with one RSA key."""
        self.url = url
        self.keys: dict[str, PrivateKey] = {"first": next(_KEYS)}
        self.asked: list[str] = []
        self.answers: dict[str, bytes] = {}
        self.methods = ["client_secret_basic", "client_secret_post"]
        self.codes: dict[str, dict[str, str]] = {}
        """The authorization request of each unused code."""
        self.registered: dict[str, frozenset[str]] = {}
        """Clients without a secret, and the scopes that they may ask for."""
        self.missing = False
        """Whether the issuer responds to every request with 404."""
        self.known = False
        """Whether the browser is already signed in, and is therefore redirected immediately."""
        self.granted: dict[str, Any] = {}
        """Claims of the next access tokens."""
        self.proven: dict[str, Any] = {}
        """Claims of the next ID tokens."""

    def token(
        self, *, key: str = "first", by: Any = None, algorithm: str = "RS256", kid: str | None = None, **claims: Any
    ) -> str:
        """Return a token for tenant `acme` and subject `ann`, with claim overrides. None removes a claim."""
        whole = {
            "iss": self.url,
            "aud": AUDIENCE,
            "sub": "ann",
            "tenant": "acme",
            "exp": 32_000_000_000,
            "roles": [],
            **claims,
        }
        headers = {"kid": key if kid is None else kid}
        signed = {name: value for name, value in whole.items() if value is not None}
        return jwt.encode(signed, self.keys[key] if by is None else by, algorithm, headers)

    def shown(self) -> Mapping[str, Any]:
        """Return the issuer's public keys as a JSON Web Key Set."""
        return {"keys": [{**_public(key), "kid": name, "use": "sig"} for name, key in self.keys.items()]}

    def answer(self, path: str) -> bytes:
        self.asked.append(path)
        if path in self.answers:
            return self.answers[path]
        described = {
            "issuer": self.url,
            "jwks_uri": f"{self.url}/keys",
            "authorization_endpoint": f"{self.url}/authorize?realm=tests",
            "token_endpoint": f"{self.url}/token",
            "end_session_endpoint": f"{self.url}/out",
            "token_endpoint_auth_methods_supported": self.methods,
        }
        if path == "/.well-known/openid-configuration":
            return json.dumps(described).encode()
        if path == "/.well-known/oauth-authorization-server":
            more = {
                "authorization_endpoint": f"{self.url}/authorize",  # `mcp` cannot append to a query string
                "registration_endpoint": f"{self.url}/register",
                "response_types_supported": ["code"],
                "code_challenge_methods_supported": ["S256"],
                "scopes_supported": sorted(OPEN | {"for-few"}),
            }
            return json.dumps(described | more).encode()
        return json.dumps(self.shown()).encode()

    def back(self, asked: str, **answer: str) -> str:
        """Return the redirect from `/authorize`, with a new code or another response."""
        given = {name: values[0] for name, values in parse_qs(urlsplit(asked).query).items()}
        assert given["response_type"] == "code"
        if given["client_id"] in self.registered:
            if not set(given["scope"].split()) <= self.registered[given["client_id"]]:
                answer = {"error": "invalid_scope"}
        else:
            assert (given["client_id"], given["realm"]) == (CLIENT, "tests")
        if not answer:
            code = secrets.token_urlsafe()
            self.codes[code] = given
            answer = {"code": code, "iss": self.url}
        return f"{given['redirect_uri']}?{urlencode({**answer, 'state': given['state']})}"

    def register(self, wanted: Mapping[str, Any]) -> tuple[int, dict[str, Any]]:
        """Handle dynamic client registration, and return the status and body."""
        scopes = frozenset(wanted.get("scope", "openid").split())
        if not scopes <= OPEN:
            return 403, {"error": "insufficient_scope"}
        name = f"registered-{len(self.registered)}"
        self.registered[name] = scopes
        return 201, {**wanted, "client_id": name, "token_endpoint_auth_method": "none"}

    def redeem(self, form: Mapping[str, str], authorization: str | None) -> tuple[int, dict[str, str]]:
        """Redeem a code once, for the client that requested it. Return the status and body."""
        named = "s%2Bcret%2F%3D%26"
        basic = f"Basic {base64.b64encode(f'{CLIENT}:{named}'.encode()).decode()}"
        posted = (form.get("client_id"), form.get("client_secret")) == (CLIENT, SECRET)
        public = form.get("client_id") in self.registered
        if not public and posted == (authorization == basic):
            return 401, {"error": "invalid_client"}
        asked = self.codes.pop(form["code"], None)
        challenge = base64.urlsafe_b64encode(hashlib.sha256(form["code_verifier"].encode()).digest()).rstrip(b"=")
        if asked is None or (asked["redirect_uri"], asked["code_challenge"]) != (
            form["redirect_uri"],
            challenge.decode(),
        ):
            return 400, {"error": "invalid_grant", "error_description": "Code not valid"}
        if public:
            audience = AUDIENCE if "memory" in asked["scope"].split() else "account"
            return 200, {"token_type": "Bearer", "access_token": self.token(**{"aud": audience, **self.granted})}
        proof = self.token(**{"aud": CLIENT, "azp": CLIENT, "nonce": asked["nonce"], "tenant": None, **self.proven})
        return 200, {"token_type": "Bearer", "id_token": proof, "access_token": self.token(**self.granted)}

    def serve(self, request: WebRequest) -> None:
        """Answer a request."""
        match urlsplit(request.path).path:
            case _ if self.missing:
                request.reply(b"", 404)
            case "/out":
                self.known = False
                request.reply(b"<title>Out</title>You are signed out everywhere", kind="text/html")
            case "/authorize" if self.known:
                request.reply(b"", 302, location=self.back(request.path))
            case "/authorize":
                ways = {"Ann": self.back(request.path)}
                ways["Nobody"] = self.back(request.path, error="access_denied", error_description="Ann said <b>no</b>")
                links = [f"<a href='{html.escape(url)}'>{name}</a>" for name, url in ways.items()]
                request.reply(f"<title>Who is it?</title>{' '.join(links)}".encode(), kind="text/html")
            case "/register":
                status, client = self.register(json.loads(request.said()))
                request.reply(json.dumps(client).encode(), status)
            case "/token":
                form = {name: values[0] for name, values in parse_qs(request.said().decode()).items()}
                status, body = self.redeem(form, request.headers.get("authorization"))
                request.reply(json.dumps(body).encode(), status)
            case _:
                request.reply(self.answer(request.path))


def _public(key: PrivateKey) -> dict[str, Any]:
    match key:
        case rsa.RSAPrivateKey():
            found: Any = RSAAlgorithm.to_jwk(key.public_key(), as_dict=True)
        case ec.EllipticCurvePrivateKey():
            found = ECAlgorithm.to_jwk(key.public_key(), as_dict=True)
        case _:
            found = OKPAlgorithm.to_jwk(key.public_key(), as_dict=True)
    return dict(found)


@contextmanager
def issuing(host: str = "127.0.0.1") -> Iterator[Issuer]:
    """Run a local issuer. Browsers treat `localhost` as a different site."""

    def answer(request: WebRequest) -> None:
        issuer.serve(request)

    with served(answer) as url:
        issuer = Issuer(url.replace("127.0.0.1", host))
        yield issuer
