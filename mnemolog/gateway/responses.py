"""Responses and errors: the status of each problem, and its JSON in the form that the path's clients expect.

1. `/api/v2` never returns 413, 429, 502, 503 or 504, because its SDK repeats such requests ten times, even POST. The
   exception is a tenant's rate limit, where a repetition after `Retry-After` is correct.
2. Every error has a JSON object as its body: `{"detail": …}` on `/api/v2`, a problem (RFC 9457) on native routes,
   `{"error": {…}}` elsewhere.
3. An error says what is wrong and where, but never repeats the caller's data.
4. JSON is sent with a `Content-Type` without parameters, which both SDKs can read.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any

from starlette.responses import Response

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.outcomes import Reason
from mnemolog.service.errors import Failure, FieldError, ServiceError

JSON = "application/json"


def answer(value: Any, status: int = 200, headers: Mapping[str, str] | None = None) -> Response:
    """Return a JSON response."""
    return Response(canonical_json.dumps(value), status, headers, media_type=JSON)


def nothing() -> Response:
    """Return an empty response, 204."""
    return Response(status_code=204)


_API = "/api/v2"
_NATIVE = frozenset({"memories", "conversations", "people", "mcp"})
"""The first parts of the native paths, and of the MCP route."""
PROBLEM = "application/problem+json"


STATUS: Mapping[Reason | Failure, tuple[int, int]] = {
    Reason.NOT_FOUND: (404, 404),
    Reason.KEY_TAKEN: (409, 409),
    Reason.VERSION_MISMATCH: (409, 409),
    Reason.STALE_EVENT: (422, 422),
    Reason.STRATEGY_EXECUTED: (409, 409),
    Reason.NOT_PARTICIPANT: (400, 400),
    Reason.NOT_HIDDEN: (409, 409),
    Reason.NOT_DUE: (409, 409),
    Reason.HELD: (409, 409),
    Reason.INVALID: (400, 422),
    Reason.TOO_LARGE: (400, 422),
    Reason.KEY_REUSED: (422, 422),
    Reason.MISROUTED: (500, 500),
    Reason.MALFORMED: (400, 422),
    Reason.UNSIGNED: (500, 500),
    Failure.UNAUTHENTICATED: (401, 401),
    Failure.FORBIDDEN: (403, 403),
    Failure.LATE: (504, 500),
    Failure.AWAY: (503, 500),
    Failure.BROKEN: (500, 500),
    Failure.MEDIA_TYPE: (415, 415),
    Failure.TOO_MANY: (429, 429),
}
"""Status for each reason: on `/v1`, and on `/api/v2`."""


class Problem(ServiceError):
    """A refusal by the gateway, which may add `headers` to the response and `extra` fields to its body."""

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
    return STATUS[problem.reason][speaks_datarobot(path)]


def speaks_datarobot(path: str) -> bool:
    """Return whether a path belongs to `/api/v2`."""
    return path == _API or path.startswith(_API + "/")


def speaks_native(path: str) -> bool:
    """Return whether a path is a native route."""
    return path.lstrip("/").partition("/")[0] in _NATIVE


def render_error(problem: ServiceError, path: str, headers: Mapping[str, str]) -> Response:
    """Return a problem as a response in the form that the path's clients expect."""
    extra = _native(problem) if speaks_native(path) else {}
    if isinstance(problem, Problem):
        headers, extra = {**headers, **problem.headers}, {**problem.extra, **extra}
    if problem.retry_after is not None:
        headers = {**headers, "retry-after": str(problem.retry_after)}
    return error_response(
        status_of(problem, path), problem.detail, path, headers=headers, entries=problem.fields, extra=extra
    )


def _native(problem: ServiceError) -> dict[str, Any]:
    """Return extra fields for programs: the reason, and the id of the thing that causes a conflict."""
    return {"reason": problem.reason, **({"existing": problem.existing} if problem.existing else {})}


def described(problem: ServiceError, path: str) -> dict[str, Any]:
    """Return a problem as JSON (RFC 9457), for a response about several things."""
    return {**_problem(status_of(problem, path), problem.detail), **_native(problem)}


def _problem(status: int, detail: str) -> dict[str, Any]:
    return {"type": "about:blank", "title": HTTPStatus(status).phrase, "status": status, "detail": detail}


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
        body = {**_problem(status, detail), **(extra or {})}
        return Response(canonical_json.dumps(body), status, headers, media_type=PROBLEM)
    if speaks_datarobot(path):
        return answer({"detail": list(entries) or detail, **(extra or {})}, status, headers)
    return answer({"error": {"code": str(status), "message": detail, **(extra or {})}}, status, headers)
