"""An HTTP client for OpenAI-compatible embedding and chat endpoints.

1. Texts are only sent to the configured URL, which may include a query string. See `http_client` for proxies and
   certificates.
2. Each response has a total timeout and a size limit.
3. Error reasons are safe to log, because any part that quotes a text or the key is removed.
4. A rate-limited request is retried for up to `RETRY_BUDGET_SECONDS` per call. Beyond that, the caller retries later.
"""

from __future__ import annotations

import asyncio
import json
import ssl
import time
import weakref
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from email.utils import parsedate_to_datetime
from functools import cached_property
from http import HTTPStatus
from typing import Any, NamedTuple

import httpx2

from mnemolog import http_client
from mnemolog.domain.chat.model_apis import finish_reasons
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.schema import Json

RETRY_BUDGET_SECONDS = 30.0
_CONNECT_SECONDS = 15.0
_MIN_BACKOFF_SECONDS = 0.25
_MAX_BACKOFF_SECONDS = 60.0
_LONGEST_RETRY_AFTER_SECONDS = 86_400.0
_REASON_CHARACTERS = 300
_QUOTE_CHARACTERS = 12
_OVERLOADED = frozenset({503, 529})
_ERRORS = range(400, 600)


class NoReply(MnemologError):
    """The endpoint did not respond. If `reached` is true, it may have processed the request."""

    def __init__(self, reason: str, *, reached: bool, timed_out: bool = False) -> None:
        super().__init__(reason)
        self.reached = reached
        self.timed_out = timed_out


class EndpointReply(NamedTuple):
    """An endpoint's response.

    `body` is the parsed JSON, if any. If an error was sent with status 200, `status` is the error's own status.
    """

    status: int
    text: str
    body: Any
    retry_after: float | None

    @property
    def exceeds_quota(self) -> bool:
        """Whether the request exceeds the per-minute quota, in which case waiting will not help."""
        return self.status == HTTPStatus.TOO_MANY_REQUESTS and "request too large" in self.text.lower()

    def choose_retry_delay(self, earlier_retries: int) -> float | None:
        """Return how long to wait before retrying, or None if the reply should not be retried.

        We retry rate limits, and overloads that include Retry-After, unless the request exceeds the quota. The delay is
        Retry-After if given, or else an exponential backoff.
        """
        if self.exceeds_quota:
            return None
        limited = self.status == HTTPStatus.TOO_MANY_REQUESTS
        if self.retry_after is not None and (limited or self.status in _OVERLOADED):
            return max(self.retry_after, _MIN_BACKOFF_SECONDS)
        return min(2.0 ** min(earlier_retries, 10), _MAX_BACKOFF_SECONDS) if limited else None


class ModelEndpoint:
    """One route of an endpoint, such as `embeddings`."""

    def __init__(
        self, url: str, route: str, key: str, *, wait: float, wait_setting: str, limit_bytes: int, proxies: bool = True
    ) -> None:
        """Configure the endpoint. `wait` is the timeout, and `wait_setting` is the setting named in timeout errors."""
        self._url = join_route(url, route)
        self._key = key
        self._headers = {"authorization": f"Bearer {key}"} if key else {}
        self._wait = wait
        self._wait_setting = wait_setting
        self._limit_bytes = limit_bytes
        self._proxies = proxies
        # Use a shorter connect timeout, to distinguish an unreachable endpoint from a slow one.
        self._timeout = httpx2.Timeout(wait, connect=min(wait / 2, _CONNECT_SECONDS))
        self._ssl = http_client.create_ssl_context(url)

    def post(self, request: Json) -> EndpointReply:
        """Send a request. Raises NoReply."""
        deadline = time.monotonic() + self._wait
        body = bytearray()
        with self._translate_errors(), self._client.stream(**self._describe(request)) as response:
            for chunk in response.iter_bytes():
                body += chunk
                http_client.check_size(body, self._limit_bytes)
                if time.monotonic() > deadline:
                    raise TimeoutError
        return _parse_reply(response, bytes(body))

    async def post_async(self, request: Json) -> EndpointReply:
        """Send a request from any event loop. Cancelling it closes the connection. Raises NoReply."""
        with self._translate_errors():
            async with (
                asyncio.timeout(self._wait),
                http_client.create_async_client(
                    self._url, timeout=self._wait, verify=self._ssl, proxies=self._proxies
                ) as client,
                client.stream(**self._describe(request)) as response,
            ):
                return _parse_reply(response, await http_client.read_body(response, self._limit_bytes))

    def explain(self, reply: EndpointReply, texts: Sequence[str]) -> str:
        """Describe why the endpoint refused a request, omitting anything that quotes `texts` or the key."""
        secrets = [secret for text in (*texts, self._key) if (secret := " ".join(text.split()))]
        error = _find_error(reply.body) or (reply.body if isinstance(reply.body, dict) else {})
        parts = [f"it returned status {reply.status}"]
        for name in ("code", "type", "param", "message"):
            # Validation errors can include the whole request as JSON, so cut that off.
            detail = " ".join(str(error.get(name) or "").partition("{")[0].split())[:_REASON_CHARACTERS]
            if detail and detail.isprintable() and not any(_quotes(detail, secret) for secret in secrets):
                parts.append(f"{name}: {detail}")
        return ", ".join(parts)

    @cached_property
    def _client(self) -> httpx2.Client:
        client = http_client.create_client(self._url, timeout=self._wait, verify=self._ssl, proxies=self._proxies)
        weakref.finalize(self, client.close)
        return client

    def _describe(self, request: Json) -> dict[str, Any]:
        return {"method": "POST", "url": self._url, "json": request, "headers": self._headers, "timeout": self._timeout}

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Convert timeouts and HTTP errors to NoReply.

        The cause is dropped, because a logged traceback would show its message, which may quote the URL or a header.
        """
        try:
            yield
        except (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.ProxyError) as error:
            raise NoReply(explain_unreachable(error), reached=False) from None
        except (TimeoutError, httpx2.TimeoutException):
            reason = f"it did not respond within {self._wait:g} s ({self._wait_setting})"
            raise NoReply(reason, reached=True, timed_out=True) from None
        except (httpx2.HTTPError, ValueError) as error:  # `http_client.check_size` raises the ValueError.
            reason = (
                "its response was interrupted, "
                f"or is larger than {self._limit_bytes >> 20} MiB ({type(error).__name__})"
            )
            raise NoReply(reason, reached=True) from None


def join_route(url: str, route: str) -> str:
    """Return a route's URL. The base `url` may already end with the route, and may include a query string."""
    base, separator, query = url.partition("?")  # Azure puts the API version in the query string.
    return f"{base.rstrip('/').removesuffix(f'/{route}')}/{route}{separator}{query}"


def _parse_reply(response: httpx2.Response, content: bytes) -> EndpointReply:
    text = content.decode(errors="replace")
    body = None
    with suppress(ValueError, RecursionError):
        body = json.loads(text)
    status = response.status_code
    # API routers can send a success status first, and then report the provider's failure in the body.
    if response.is_success and (error := _find_error(body)):
        code = error.get("code")
        status = code if isinstance(code, int) and code in _ERRORS else HTTPStatus.BAD_GATEWAY.value
    return EndpointReply(status, text, body, _parse_retry_after(response.headers))


def _find_error(body: Any) -> Json | None:
    """Return the error in a JSON response, or None. Its location depends on the server."""
    match body:
        case {"error": str(message)} | {"detail": str(message)} if message:
            return {"message": message}
        case {"error": dict(error)} | [{"error": dict(error)}] | {"choices": [{"error": dict(error)}, *_]}:
            return error
        case {"choices": [{"finish_reason": reason}, *_]} if finish_reasons.is_failure(reason):
            return {"message": "the provider returned an error"}
        case {"choices": [{"finish_reason": reason}, *_]} if finish_reasons.is_refusal(reason):
            return {"code": HTTPStatus.FORBIDDEN.value, "type": "content_filter"}
        case _:
            return None


def _quotes(detail: str, secret: str) -> bool:
    """Return whether `detail` quotes the secret, or a sufficiently long part of it."""
    starts = range(len(detail) - _QUOTE_CHARACTERS + 1)
    return secret in detail or any(detail[start : start + _QUOTE_CHARACTERS] in secret for start in starts)


def explain_unreachable(error: BaseException) -> str:
    """Describe a connection failure without using the error's message, which may contain the address."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return f"its certificate is not trusted ({cause.verify_message}); set SSL_CERT_FILE to its CA certificate"
        cause = cause.__cause__ or cause.__context__
    return f"it cannot be reached ({type(error).__name__})"


def _parse_retry_after(headers: Mapping[str, str]) -> float | None:
    text = headers.get("retry-after", "")
    with suppress(ValueError):
        seconds = float(text) if text[:1].isdigit() else parsedate_to_datetime(text).timestamp() - time.time()
        return min(max(seconds, 0.0), _LONGEST_RETRY_AFTER_SECONDS)
    return None
