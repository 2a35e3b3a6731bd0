"""Responses and errors: the status of each problem, and its JSON in the form that the path's clients expect.

1. `/api/v2` never returns 413, 429, 502, 503 or 504, because its SDK retries those ten times, even for POST. The
   exception is a tenant's rate limit, where a retry after `Retry-After` is correct.
2. Every error has a JSON object as its body: `{"detail": …}` on `/api/v2`, a problem (RFC 9457) on native routes,
   `{"error": {…}}` elsewhere.
3. An error says what is wrong and where, but never quotes the caller's data.
4. JSON is sent with a `Content-Type` without parameters, which both SDKs can read.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from starlette.responses import Response

from mnemolog.api import ROUTES
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.outcomes import Reason
from mnemolog.service.errors import STATUS, Failure, FieldError, ServiceError, make_problem

JSON = "application/json"


def answer(value: Any, status: int = 200, headers: Mapping[str, str] | None = None) -> Response:
    """Return a JSON response."""
    return Response(canonical_json.dumps(value), status, headers, media_type=JSON)


def answer_no_content() -> Response:
    """Return a 204 No Content response."""
    return Response(status_code=204)


_API = "/api/v2"
_NATIVE = frozenset({"mcp", *(route.path.split("/")[1] for route in ROUTES.values())})
"""The first path segments of mnemolog's own routes, whose errors follow RFC 9457."""
PROBLEM = "application/problem+json"


_DATAROBOT_STATUS: Mapping[Reason | Failure, int] = {
    **STATUS,
    **dict.fromkeys((Reason.INVALID, Reason.TOO_LARGE, Reason.MALFORMED), 422),
    **dict.fromkeys((Failure.LATE, Failure.AWAY), 500),
}


class Problem(ServiceError):
    """An error raised by the gateway, which may add `headers` to the response and `extra` fields to its body."""

    def __init__(
        self,
        reason: Reason | Failure,
        detail: str,
        *,
        extra: Mapping[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(reason, detail)
        self.extra = dict(extra or {})
        self.headers = dict(headers or {})


def status_of(problem: ServiceError, path: str) -> int:
    """Return the HTTP status of a problem on this path."""
    return (_DATAROBOT_STATUS if speaks_datarobot(path) else STATUS)[problem.reason]


def speaks_datarobot(path: str) -> bool:
    """Return whether a path belongs to `/api/v2`."""
    return path == _API or path.startswith(_API + "/")


def speaks_native(path: str) -> bool:
    """Return whether a path is one of mnemolog's own routes, including the same route under `/console/api`."""
    return path.removeprefix("/console/api").lstrip("/").partition("/")[0] in _NATIVE


def render_error(problem: ServiceError, path: str, headers: Mapping[str, str]) -> Response:
    """Return a problem as a response in the form that the path's clients expect."""
    extra: Mapping[str, Any] = problem.to_problem() if speaks_native(path) else {}
    if isinstance(problem, Problem):
        headers = {**headers, **problem.headers}
        extra = {**problem.extra, **extra}
    if problem.retry_after is not None:
        headers = {**headers, "retry-after": str(problem.retry_after)}
    return error_response(
        status_of(problem, path), problem.detail, path, headers=headers, entries=problem.fields, extra=extra
    )


def error_response(
    status: int,
    detail: str,
    path: str,
    *,
    headers: Mapping[str, str] | None = None,
    entries: Sequence[FieldError] = (),
    extra: Mapping[str, Any] | None = None,
) -> Response:
    """Return an error response in the form that the path's clients expect."""
    if speaks_native(path):
        body = {**make_problem(status, detail), **(extra or {})}
        return Response(canonical_json.dumps(body), status, headers, media_type=PROBLEM)
    if speaks_datarobot(path):
        return answer({"detail": list(entries) or detail, **(extra or {})}, status, headers)
    return answer({"error": {"code": str(status), "message": detail, **(extra or {})}}, status, headers)
