"""Retry an erasure plan or an undo while the server's workers catch up (see `service/corrections/catching_up`)."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import replace
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar

from mnemolog.client.requests import ClientRequest, HttpAnswer, parse_problem

T = TypeVar("T")


class Lag(NamedTuple):
    """How far the workers are behind a plan.

    `waiting` counts the unprocessed records before the plan's `cutoff`, and `stage` is "inbox" or "views".
    """

    stage: str
    waiting: int
    cutoff: str


on_lag: ContextVar[Callable[[Lag], Any] | None] = ContextVar("on_lag", default=None)
"""A callback that is called whenever a plan has to wait. The command line uses it to show progress."""


def read_lag(answer: HttpAnswer) -> Lag | None:
    """Return the lag if the server refused a plan because its workers are behind, and otherwise None.

    The lag is also passed to the `on_lag` callback, if one is set.
    """
    problem = parse_problem(answer.body) if answer.status == HTTPStatus.SERVICE_UNAVAILABLE else {}
    if not problem.keys() >= set(Lag._fields):
        return None
    lag = Lag(*(problem[name] for name in Lag._fields))
    if report := on_lag.get():
        report(lag)
    return lag


def keep_cutoff(request: ClientRequest[T], lag: Lag) -> ClientRequest[T]:
    """Add the server's cutoff to a request, so that its retry waits for the same log position, not a newer one."""
    arguments = request.arguments | {"cutoff": lag.cutoff}
    return replace(request, arguments=arguments, body=arguments)
