"""Tell the caller when a failed write may have been stored by an earlier attempt.

An attempt that timed out may still be applied. If its retries are then refused, as on a full disk, the last response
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
    """A context manager around all attempts of one request.

    If any attempt may have been stored, the final error says so, and gives the idempotency key to retry with.
    """

    def __init__(self, request: ClientRequest[Any]) -> None:
        self._request = request
        self._key = request.key
        self._may_be_stored = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        # Leave other errors, such as Conflict, unchanged. They are the server's final decision, which applies to every
        # attempt with this idempotency key.
        if not self._may_be_stored or not isinstance(error, Unavailable | NotAllowed) or not self._is_write():
            return
        # Later batches of a call append their number to the idempotency key. Strip it, so that the message shows the
        # key that the caller passed.
        key = unquote(self._key).partition("\n")[0]
        message = (
            f"{explain_last_attempt(error).removesuffix('.')}. The write may have been stored anyway: retry it with"
            f" idempotency_key={key!r}, or check first if the call takes no key"
        )
        error.args = (message,)

    def record_answer(self, answer: HttpAnswer) -> None:
        """Record an attempt that got a response, and note whether the write may have been stored.

        A 5xx status only proves that nothing was stored if it is mnemolog's own refusal. A proxy may return 503 after a
        connection reset, when the server has already received the request.
        """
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
