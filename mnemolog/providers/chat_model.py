"""Forward chat requests to the upstream model, and stream its responses.

1. The address and headers come only from the settings. Redirects are not followed.
2. Each response has a deadline and a size limit, so an endless response is cut off.
3. The API key is redacted from the response's body.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import cached_property
from http import HTTPStatus

import httpx2

from mnemolog import http_client
from mnemolog.domain.ports.chat import ModelFailure
from mnemolog.providers.model_endpoint import explain_unreachable, join_route

_LIMIT_BYTES = 64 << 20
_CONNECT_SECONDS = 15.0
_PASSED_HEADERS = ("content-type", "retry-after")
_LEAST_SECRET_CHARACTERS = 12
"""Shorter keys are only redacted in errors, because local servers use ordinary words such as `ollama`."""


class HttpChatModel:
    """Implements the `ChatModel` port with persistent connections. Use it on one event loop only."""

    def __init__(self, url: str, key: str, timeout: float) -> None:
        """Store the endpoint without connecting. `timeout` limits a whole response, in seconds."""
        self._url = url.replace("/chat/completions", "", 1)
        self._key = key
        self._timeout = timeout
        self.fault = ""
        """The reason why the latest request failed, or "" if it succeeded or if the failure was the caller's fault."""
        self.is_used = False
        """Whether the model has responded to any request yet."""

    async def send(self, route: str, body: bytes | None) -> _Response:
        """Send a request, and return its response once the headers have arrived. Raises ModelFailure."""
        # Disable compression, which would buffer the stream.
        headers = {"content-type": "application/json", "accept-encoding": "identity"}
        headers |= {"authorization": f"Bearer {self._key}"} if self._key else {}
        method = "GET" if body is None else "POST"
        timeout = httpx2.Timeout(None, connect=_CONNECT_SECONDS)
        url = join_route(self._url, route)
        deadline = asyncio.get_running_loop().time() + self._timeout
        try:
            async with _enforce_deadline(deadline):
                request = self._client.build_request(method, url, headers=headers, content=body, timeout=timeout)
                response = await self._client.send(request, stream=True)
        except ModelFailure as error:
            self.fault = str(error)
            raise
        self.is_used = True
        has_failed = response.is_server_error or response.status_code == HTTPStatus.UNAUTHORIZED
        self.fault = f"the model answered the latest request with status {response.status_code}" if has_failed else ""
        is_secret = len(self._key) >= _LEAST_SECRET_CHARACTERS or not response.is_success
        return _Response(response, deadline, self._key.encode() if is_secret else b"")

    @cached_property
    def _client(self) -> httpx2.AsyncClient:
        return http_client.create_async_client(self._url, timeout=self._timeout)


class _Response:
    """A response whose body has not been read yet. Any `secret` is redacted from it."""

    def __init__(self, response: httpx2.Response, deadline: float, secret: bytes) -> None:
        self._response = response
        self._deadline = deadline
        self._secret = secret
        self.status = response.status_code
        self.headers: Mapping[str, str] = {
            name: response.headers[name] for name in _PASSED_HEADERS if name in response.headers
        }

    async def iterate_body(self) -> AsyncIterator[bytes]:
        """Yield complete lines, so that events and the key are never split. Raises ModelFailure.

        The key is redacted.
        """
        chunks = self._response.aiter_bytes()
        unfinished = bytearray()
        size = 0
        while True:
            async with _enforce_deadline(self._deadline):
                chunk = await anext(chunks, None)
            if chunk is None:
                break
            if (size := size + len(chunk)) > _LIMIT_BYTES:
                message = f"the model's response is larger than {_LIMIT_BYTES >> 20} MiB"
                raise ModelFailure(message)

            lines, line_break, rest = chunk.rpartition(b"\n")
            if line_break:
                yield self._redact(bytes(unfinished) + lines + line_break)
                unfinished.clear()
            unfinished += rest
        if unfinished:
            yield self._redact(bytes(unfinished))

    async def close(self) -> None:
        await self._response.aclose()

    def _redact(self, data: bytes) -> bytes:
        return data.replace(self._secret, b"***") if self._secret else data


@asynccontextmanager
async def _enforce_deadline(deadline: float) -> AsyncIterator[None]:
    """Convert timeouts and HTTP errors to ModelFailure. The cause is dropped, as it may contain the URL or a header."""
    try:
        async with asyncio.timeout_at(deadline):
            yield
    except (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.ProxyError) as error:
        message = f"the model at MNEMOLOG_CHAT_URL is unreachable: {explain_unreachable(error)}"
        raise ModelFailure(message) from None
    except TimeoutError:
        message = "the model did not finish within MNEMOLOG_CHAT_WAIT seconds; retry, or raise that setting"
        raise ModelFailure(message) from None
    except httpx2.HTTPError as error:
        message = f"the model's response was interrupted ({type(error).__name__}); retry the request"
        raise ModelFailure(message) from None
