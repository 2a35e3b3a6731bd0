"""Keep the error of a failed write true for all of its attempts.

An attempt that timed out may still be applied. If its retries are then refused, as on a full disk, the last answer
alone would suggest that nothing was stored, and the caller would store the write twice.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Self
from urllib.parse import unquote

from mnemolog.api import ROUTES
from mnemolog.client.requests import ClientRequest, HttpAnswer
from mnemolog.domain.values.errors import FolderInUse, NotAllowed, Unavailable, explain_last_attempt

_REFUSALS = frozenset({HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.INSUFFICIENT_STORAGE})


class NotSent(Unavailable):
    """No connection could be made, so this attempt has not reached the server."""


class Attempts:
    """A context manager around one request's attempts. If one was undecided, the error says so and names the key."""

    def __init__(self, request: ClientRequest[Any]) -> None:
        self._request = request
        self._key = request.key
        self._may_be_stored = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        # Other errors, such as Conflict, are decisions, which hold for every attempt with this key.
        if not self._may_be_stored or not isinstance(error, Unavailable | NotAllowed) or not self._is_write():
            return
        key = unquote(self._key).partition("\n")[0]  # The later batches of a call append their number.
        message = (
            f"{explain_last_attempt(error).removesuffix('.')}. The write may have been stored anyway: retry it with"
            f" idempotency_key={key!r}, or check first if the call takes no key"
        )
        error.args = (message,)

    def record_answer(self, answer: HttpAnswer) -> None:
        """Record an attempt that was answered. Only mnemolog's own refusals count; a proxy's 503 may follow a reset."""
        is_refusal = answer.status in _REFUSALS and answer.body.startswith(b"{")
        if answer.is_retry or (answer.status >= HTTPStatus.INTERNAL_SERVER_ERROR and not is_refusal):
            self._may_be_stored = True

    def record_failure(self, error: Unavailable) -> None:
        """Record an attempt that got no answer."""
        if isinstance(error, FolderInUse):
            self._key = error.key or self._key
        self._may_be_stored |= not isinstance(error, NotSent)

    def _is_write(self) -> bool:
        route = ROUTES.get(self._request.operation)
        return self._request.method != "GET" and not (route and route.reads)
