"""Errors raised by use cases. An error says what is wrong and where, but never quotes the caller's data."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from enum import StrEnum
from http import HTTPStatus
from typing import NotRequired

from pydantic import ValidationError
from typing_extensions import TypedDict  # pydantic requires this version before Python 3.12

from mnemolog.domain.values.errors import MnemologError, NetworkDisk, WriteRefused
from mnemolog.domain.values.outcomes import TITLE_KEPT, Reason, Rejected

_MAX_FIELDS = 20
_MAX_STEP_CHARACTERS = 100  # per segment of a field's path, since callers can choose their own keys


class Failure(StrEnum):
    """Error reasons that do not come from a domain decision. The domain's reasons are in `Reason`."""

    UNAUTHENTICATED = "unauthenticated"
    FORBIDDEN = "forbidden"
    LATE = "late"  # The call has timed out, but its write may still take effect.
    AWAY = "away"  # Something that the call needs is unavailable.
    NETWORK_DISK = "network-disk"  # The data folder is on a network disk, so retrying a write cannot help.
    BROKEN = "broken"  # An internal error has occurred.
    MEDIA_TYPE = "media-type"
    TOO_MANY = "too-many"
    START_AGAIN = "start-again"  # A change feed cursor refers to history that is no longer in the log.


STATUS: Mapping[Reason | Failure, int] = {
    Reason.NOT_FOUND: 404,
    Reason.KEY_TAKEN: 409,
    Reason.VERSION_MISMATCH: 409,
    Reason.STALE_EVENT: 422,
    Reason.STRATEGY_EXECUTED: 409,
    Reason.NOT_PARTICIPANT: 400,
    Reason.NOT_HIDDEN: 409,
    Reason.NOT_DUE: 409,
    Reason.HELD: 409,
    Reason.INVALID: 400,
    Reason.TOO_LARGE: 400,
    Reason.KEY_REUSED: 422,
    Reason.MISROUTED: 500,
    Reason.MALFORMED: 400,
    Reason.UNSIGNED: 500,
    Failure.UNAUTHENTICATED: 401,
    Failure.FORBIDDEN: 403,
    Failure.LATE: 504,
    Failure.AWAY: 503,
    Failure.NETWORK_DISK: 507,
    Failure.BROKEN: 500,
    Failure.MEDIA_TYPE: 415,
    Failure.TOO_MANY: 429,
    Failure.START_AGAIN: 400,
}
"""The HTTP status of each reason. Clients choose their exception class by this status."""


class Lag(TypedDict):
    """Explains why a plan cannot be made yet.

    `waiting` counts the records before the plan's `cutoff` that are still unprocessed in `stage`, the inbox or the
    views.
    """

    stage: str
    waiting: int
    cutoff: str


class ProblemDetails(TypedDict):
    """An error as JSON (RFC 9457). `existing` is the id of the entity that causes a conflict.

    If a plan has to wait for the workers, `stage` is `inbox` or `views`, and `waiting` counts the unprocessed records.
    Send the `cutoff` back when you retry.
    """

    type: str
    title: str
    status: int
    detail: str
    reason: NotRequired[str]
    existing: NotRequired[str]
    stage: NotRequired[str]
    waiting: NotRequired[int]
    cutoff: NotRequired[str]


class FieldError(TypedDict):
    """A validation error. `loc` is the part of the request, such as "body", followed by the path to the field."""

    type: str
    loc: list[str | int]
    msg: str


class ServiceError(MnemologError):
    """An error raised by a use case. Its message is `detail`, or is built from `fields`.

    `existing` is the id of the entity that already has a requested key. `retry_after` is in seconds.
    """

    def __init__(
        self,
        reason: Reason | Failure,
        detail: str = "",
        *,
        fields: Sequence[FieldError] = (),
        existing: str | None = None,
        retry_after: int | None = None,
        lag: Lag | None = None,
    ) -> None:
        self.reason = reason
        self.fields = tuple(fields[:_MAX_FIELDS])
        self.detail = detail or "; ".join(map(_describe_field, self.fields))
        self.existing = existing
        self.retry_after = retry_after
        self.lag = lag
        super().__init__(self.detail)

    def to_problem(self) -> ProblemDetails:
        """Return the error as JSON."""
        problem = make_problem(STATUS[self.reason], self.detail)
        problem["reason"] = self.reason.value
        if self.existing:
            problem["existing"] = self.existing
        return problem if self.lag is None else {**problem, **self.lag}


def make_problem(status: int, detail: str) -> ProblemDetails:
    """Return problem details that have no `reason` field."""
    return {"type": "about:blank", "title": HTTPStatus(status).phrase, "status": status, "detail": detail}


def invalid(detail: str, *loc: str | int, kind: str = "value_error") -> ServiceError:
    """Return a validation error for a single field. `loc` is as in `FieldError`."""
    return ServiceError(Reason.INVALID, fields=[FieldError(type=kind, loc=_shorten_steps(loc), msg=detail)])


def invalid_argument(detail: str, *path: str | int, kind: str = "value_error") -> ServiceError:
    """Return a validation error for the field at `path` in the request body."""
    return invalid(detail, "body", *path, kind=kind)


def not_found_error(noun: str) -> ServiceError:
    """Return the error for an id that does not exist, or that the caller may not see."""
    return ServiceError(Reason.NOT_FOUND, f"there is no {noun} with this id")


def rejection_error(rejected: Rejected) -> ServiceError:
    """Return the error for a rejected command."""
    reason = Failure.FORBIDDEN if rejected == TITLE_KEPT else rejected.reason
    return ServiceError(reason, rejected.detail, existing=rejected.existing)


def field_errors(error: ValidationError, path: Sequence[str | int], names: Mapping[str, str]) -> list[FieldError]:
    """Convert pydantic's errors, leaving out the caller's input. `names` maps fields to their public names."""
    fields = []
    for mistake in error.errors(include_url=False, include_input=False, include_context=False)[:_MAX_FIELDS]:
        loc = [*path, *(names.get(str(first), first) for first in mistake["loc"][:1]), *mistake["loc"][1:]]
        message = mistake["msg"].removeprefix("Value error, ")
        if not mistake["loc"]:  # a cross-field rule names the fields in its message
            message = re.sub(r"\w+", lambda word: names.get(word[0], word[0]), message)
        fields.append(FieldError(type=mistake["type"], loc=_shorten_steps(loc), msg=message))
    return fields


def _shorten_steps(loc: Sequence[str | int]) -> list[str | int]:
    return [step if isinstance(step, int) else step[:_MAX_STEP_CHARACTERS] for step in loc]


def _describe_field(field: FieldError) -> str:
    path = ".".join(str(step) for step in field["loc"][1:])
    return f"{path}: {field['msg']}" if path else field["msg"]


def refused_write(detail: str, error: WriteRefused) -> ServiceError:
    """Build the ServiceError for a write that the log refused. Its status tells clients whether to retry."""
    reason = Failure.NETWORK_DISK if isinstance(error, NetworkDisk) else Failure.AWAY
    return ServiceError(reason, detail, retry_after=error.retry_after)
