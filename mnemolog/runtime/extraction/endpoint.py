"""Call a language model through an endpoint with OpenAI's protocol.

1. Texts are only sent to `MNEMOLOG_EXTRACT_URL`. Redirects and proxies in the environment are not followed. The URL in
   a memory space is ignored, because anybody with a credential can set it.
2. Endpoints differ in the options that they accept. A refused option is replaced or left out from then on.
3. The whole response has a time limit and a size limit.
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Any, NamedTuple

import httpx2

from mnemolog import http_client
from mnemolog.domain.values.schema import Json
from mnemolog.extraction.model import InvalidAnswer, Meter, ModelUnavailable, Prompt, Reader, WindowExceeded
from mnemolog.runtime.settings.settings import Settings

_LARGEST = 1 << 20
_ANSWER_TOKENS, _THINKING_TOKENS = 1_000, 8_000
_WAITS, _LONGEST_WAIT = 3, 30.0
"""How often one request obeys `Retry-After`, and for how many seconds in all; beyond that, its caller waits."""
_MODELS = 1_000
_REASON_LENGTH, _QUOTE_LENGTH = 300, 12
_REFUSED = frozenset({400, 413, 422, 500, 501})
_BUSY = frozenset({429, 503, 529})
_OVERFLOW = re.compile(r"context[_ ](size|length|window)|too long|too many tokens|tokens.{0,30} exceed", re.IGNORECASE)
_FORMAT = re.compile(r"response_format|json_schema|json_object|grammar|structured output", re.IGNORECASE)
_NEXT_FORMAT = {"json_schema": "json_object", "json_object": ""}


class _Dialect(NamedTuple):
    """The options that a model accepts. One that `thinks` needs a longer answer."""

    format: str = "json_schema"
    temperature: bool = True
    limit: str = "max_tokens"
    thinks: bool = False

    def adapt(self, status: int, complaint: str) -> _Dialect | None:
        """Return what to try after a refusal, or None."""
        if self.temperature and "temperature" in complaint:
            return self._replace(temperature=False)
        if self.limit == "max_tokens" and self.limit in complaint:
            return self._replace(limit="max_completion_tokens")
        if self.format and (status < HTTPStatus.INTERNAL_SERVER_ERROR or _FORMAT.search(complaint)):
            return self._replace(format=_NEXT_FORMAT[self.format])
        return None


class _Response(NamedTuple):
    status: int
    text: str
    retry_after: float | None


class ChatEndpoint:
    """Implements `LanguageModel`."""

    def __init__(self, url: str, key: str, wait: float) -> None:
        base, mark, query = url.partition("?")  # Azure has its version in the query
        self._url = f"{base.rstrip('/').removesuffix('/chat/completions')}/chat/completions{mark}{query}"
        self._key, self._wait = key, wait
        self._ssl = http_client.create_ssl_context(url)
        self._dialects: dict[str, _Dialect] = {}

    async def complete(self, model: str, prompt: Prompt, meter: Meter, *, vary: bool) -> str:
        """Return the answer; with `vary`, not the likeliest one. Raises ModelUnavailable, InvalidAnswer."""
        dialect = self._dialects.get(model, _Dialect())
        while True:
            request = _build_request(model, prompt, dialect, vary=vary)
            response = await self._post_when_free(request, meter)
            if response.status == HTTPStatus.OK:
                break
            reason, refused = self._explain(response, prompt), response.status in _REFUSED
            if refused and (response.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE or _OVERFLOW.search(response.text)):
                self._dialects.pop(model, None)  # the room for thoughts may be what does not fit
                raise WindowExceeded(reason)
            if not refused or (adapted := dialect.adapt(response.status, response.text)) is None:
                counts = refused or response.status == HTTPStatus.GATEWAY_TIMEOUT
                raise ModelUnavailable(reason, counts=counts, retry_after=response.retry_after or 0.0)
            dialect = adapted
        content, cut, thought = _read_completion(request, response.text, meter)
        if len(self._dialects) >= _MODELS:  # any memory space may name another
            self._dialects.clear()
        self._dialects[model] = dialect._replace(thinks=dialect.thinks or (cut and thought))
        if cut:
            message = "its answer does not end within the limit of tokens"
            raise InvalidAnswer(message)
        return content

    async def _post_when_free(self, request: Json, meter: Meter) -> _Response:
        response, left = await self._post(request, meter), _LONGEST_WAIT
        for tries in range(_WAITS):
            limited = response.status == HTTPStatus.TOO_MANY_REQUESTS
            wait = 2.0**tries if limited and response.retry_after is None else response.retry_after
            if response.status not in _BUSY or wait is None or wait > left:
                break
            await asyncio.sleep(wait)
            response, left = await self._post(request, meter), left - wait
        return response

    async def _post(self, request: Json, meter: Meter) -> _Response:
        headers = {"authorization": f"Bearer {self._key}"} if self._key else {}
        client = http_client.create_async_client(self._url, timeout=self._wait, verify=self._ssl, proxies=False)
        timeout = httpx2.Timeout(self._wait, connect=self._wait / 2)  # so that the two can be told apart
        try:
            async with (
                asyncio.timeout(self._wait),
                client,
                client.stream("POST", self._url, json=request, headers=headers, timeout=timeout) as response,
            ):
                body = await http_client.read_body(response, _LARGEST)
        except (httpx2.ConnectError, httpx2.ConnectTimeout) as error:
            reason = f"it cannot be reached ({type(error).__name__})"
            raise ModelUnavailable(reason) from None
        except (TimeoutError, httpx2.TimeoutException):
            reason = f"it has not answered within {self._wait:g} s (MNEMOLOG_EXTRACT_WAIT)"
        except (httpx2.HTTPError, ValueError) as error:
            reason = f"its answer broke off, or is larger than 1 MiB ({type(error).__name__})"
        else:
            return _Response(response.status_code, body.decode(errors="replace"), _parse_retry_after(response.headers))
        meter.tokens += _estimate_tokens(request, "") + _ANSWER_TOKENS
        raise ModelUnavailable(reason, counts=True)

    def _explain(self, response: _Response, prompt: Prompt) -> str:
        """Return the endpoint's reason for the log, without the parts that quote the request or the key."""
        match _parse_json(response.text):
            case {"error": str(text)} | {"detail": str(text)}:
                error = {"message": text}
            case {"error": dict(error)} | [{"error": dict(error)}] | dict(error):
                pass
            case _:
                error = {}
        secret, parts = f"{prompt.question} {self._key}", [f"it answers with the status {response.status}"]
        for name in ("code", "type", "param", "message"):
            text = " ".join(str(error.get(name) or "").partition("{")[0].split())[:_REASON_LENGTH]
            quotes = any(text[at : at + _QUOTE_LENGTH] in secret for at in range(len(text) - _QUOTE_LENGTH + 1))
            if text and text.isprintable() and not quotes and not (self._key and self._key in text):
                parts.append(f"{name}: {text}")
        return ", ".join(parts)


def open_reader(settings: Settings) -> Reader:
    """Return the model that the settings name."""
    endpoint = ChatEndpoint(settings.extract_url, settings.extract_key, settings.extract_wait)
    return Reader(endpoint, settings.extract_model, settings.extract_piece)


def _build_request(model: str, prompt: Prompt, dialect: _Dialect, *, vary: bool) -> Json:
    turns = [("system", prompt.instructions)]
    for question, answer in prompt.examples:
        turns += [("user", question), ("assistant", answer)]
    request: Json = {
        "model": model,
        "messages": [{"role": role, "content": text} for role, text in (*turns, ("user", prompt.question))],
        dialect.limit: _THINKING_TOKENS if dialect.thinks else _ANSWER_TOKENS,
    }
    if dialect.temperature:
        request["temperature"] = 0.5 if vary else 0
    if dialect.format:
        request["response_format"] = {"type": dialect.format}
    if dialect.format == "json_schema":
        request["response_format"]["json_schema"] = {"name": "answer", "strict": True, "schema": prompt.schema}
    return request


def _read_completion(request: Json, body: str, meter: Meter) -> tuple[str, bool, bool]:
    """Count the tokens; return the text, whether the limit has cut it, and whether the model thought first."""
    completion = _parse_json(body)
    match completion:
        case {"usage": {"total_tokens": int(tokens)}} if 0 < tokens < 1 << 32:
            meter.tokens += tokens
        case _:
            meter.tokens += _estimate_tokens(request, body)
    match completion:
        case {"choices": [{"message": dict(message)} as choice, *_]}:
            content = message.get("content") or ""
            if isinstance(content, list):
                content = "".join(str(part.get("text", "")) for part in content if isinstance(part, dict))
            text = str(content)
            # Hidden thoughts show only in that the limit is reached with little text.
            thought = len(text) < _ANSWER_TOKENS or not text.lstrip().startswith("{")
            return text, choice.get("finish_reason") == "length", thought
        case _:
            reason = "it does not answer as OpenAI's protocol has it"
            raise ModelUnavailable(reason, counts=True)


def _estimate_tokens(request: Json, answer: str) -> int:
    return sum(len(text.encode()) for text in (answer, *(turn["content"] for turn in request["messages"]))) // 3


def _parse_json(text: str) -> Any:
    with suppress(ValueError, RecursionError):
        return json.loads(text)
    return None


def _parse_retry_after(headers: Mapping[str, str]) -> float | None:
    """Return the seconds to wait, at most a day; the header may also be a date."""
    text = headers.get("retry-after", "")
    with suppress(ValueError):
        seconds = float(text) if text[:1].isdigit() else parsedate_to_datetime(text).timestamp() - time.time()
        return min(max(seconds, 0.0), 86_400.0)
    return None
