"""Keep retrying a plan while the server's workers advance towards its cutoff (see the service's `catching_up`)."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import replace
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar

from mnemolog.client.requests import ClientRequest, HttpAnswer, parse_problem

T = TypeVar("T")


class Lag(NamedTuple):
    """The number of records that are still `waiting` in a `stage`, "inbox" or "views", before a plan's `cutoff`."""

    stage: str
    waiting: int
    cutoff: str


on_lag: ContextVar[Callable[[Lag], Any] | None] = ContextVar("on_lag", default=None)
"""Is called each time that a plan has to wait, so that the shell can show the progress."""


def read_lag(answer: HttpAnswer) -> Lag | None:
    """Return and report the lag for which a plan was refused, or None for any other answer."""
    problem = parse_problem(answer.body) if answer.status == HTTPStatus.SERVICE_UNAVAILABLE else {}
    if not problem.keys() >= set(Lag._fields):
        return None
    lag = Lag(*(problem[name] for name in Lag._fields))
    if report := on_lag.get():
        report(lag)
    return lag


def keep_cutoff(request: ClientRequest[T], lag: Lag) -> ClientRequest[T]:
    """Return the request for a retry that waits for the same cutoff."""
    arguments = request.arguments | {"cutoff": lag.cutoff}
    return replace(request, arguments=arguments, body=arguments)
