"""ASGI middleware: metrics and tracing, path normalization, and rejecting requests during start-up.

1. A request is reported under its route's template, never its path, because paths contain ids.
2. If a request is traced, the commands that it sends carry its span, which is a child of the caller's.
3. Until the gateway is ready, `ReadinessGate` passes on only requests for health and metrics.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from starlette.types import ASGIApp, Message, Receive, Scope, Send

from mnemolog.gateway.narrowing import remove_user_prefix
from mnemolog.gateway.responses import Problem, render_error
from mnemolog.service.errors import Failure

ROUTE = "mnemolog.route"
"""The request scope key for the route's template."""
_UNMATCHED = "unmatched"
_UNTRACED_PATHS = ("/health/", "/metrics")
"""Paths that are polled every few seconds. They are counted, but not traced."""
_SERVER_ERROR = 500


class ObservedRequest(Protocol):
    """A request in progress."""

    @property
    def trace(self) -> str:
        """The traceparent of the request's span, or "" if it isn't traced."""
        ...

    def record_response(self, method: str, route: str, status: int, command: str) -> None:
        """Record the response. `command` is the id of the command that the request sent, if any."""
        ...


class Watcher(Protocol):
    """Records requests."""

    def start_request(self, trace: str, *, traced: bool) -> ObservedRequest:
        """Record the start of a request, with its traceparent if it has one, and whether to trace it."""
        ...


class MonitoringMiddleware:
    """Measures and traces requests. It is the outermost middleware, so that rejected requests are recorded too."""

    def __init__(self, app: ASGIApp, watcher: Watcher) -> None:
        self._app = app
        self._watcher = watcher

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Forward a request to the app, and record metrics for the response."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        headers: list[tuple[bytes, bytes]] = scope["headers"]
        quiet = scope["path"].startswith(_UNTRACED_PATHS)
        observation = self._watcher.start_request(_get_header(headers, b"traceparent"), traced=not quiet)
        if observation.trace:
            other_headers = [(name, value) for name, value in headers if name != b"traceparent"]
            scope["headers"] = [*other_headers, (b"traceparent", observation.trace.encode())]

        # This status is recorded if the app exits without starting a response.
        status = _SERVER_ERROR
        command = ""

        async def send_and_record(message: Message) -> None:
            nonlocal status, command
            if message["type"] == "http.response.start":
                status = message["status"]
                command = _get_header(message.get("headers", []), b"mnemolog-command")
            await send(message)

        try:
            await self._app(scope, receive, send_and_record)
        finally:
            observation.record_response(
                _normalize_method(scope["method"]), scope.get(ROUTE, _UNMATCHED), status, command
            )


def _get_header(headers: list[tuple[bytes, bytes]], header_name: bytes) -> str:
    """Return a header's value, or "" if it is missing or repeated."""
    values = [value for name, value in headers if name.lower() == header_name]
    return values[0].decode("latin-1") if len(values) == 1 else ""


def _normalize_method(method: str) -> str:
    """Map unknown HTTP methods to OTHER, since a caller may send any string."""
    return method if method in {"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"} else "OTHER"


class NormalizePath:
    """Middleware that corrects paths: `//v1/…` from an older SDK, and absolute targets from proxies."""

    def __init__(self, app: ASGIApp) -> None:
        self.app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Normalize the path to exactly one leading slash, and pass the request on."""
        if scope["type"] == "http":
            path: str = scope["path"]
            for scheme in ("http://", "https://"):
                if path.lower().startswith(scheme):
                    path = path[len(scheme) :].partition("/")[2]
            scope["path"] = "/" + path.lstrip("/")
            remove_user_prefix(scope)
        await self.app(scope, receive, send)


_UNGATED_PATHS = ("/health/", "/metrics")
_NOT_READY = "this gateway has not reached Kafka yet, so its data may be stale; try again shortly"


class ReadinessGate:
    """Middleware that rejects requests until the gateway is ready, because earlier reads could miss data."""

    def __init__(self, app: ASGIApp, opened: Callable[[], bool]) -> None:
        """Pass requests on to `app` once `opened` returns True."""
        self._app = app
        self._opened = opened

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass a request on, or reject it in the error format that its path's clients expect."""
        app = self._app
        if scope["type"] == "http" and not scope["path"].startswith(_UNGATED_PATHS) and not self._opened():
            app = render_error(Problem(Failure.AWAY, _NOT_READY), scope["path"], {})
        await app(scope, receive, send)
