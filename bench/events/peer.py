"""The `eventsourcing` package on SQLite, with an aggregate for each session and an event class for tool results."""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Iterator
from typing import Any

from eventsourcing.application import Application
from eventsourcing.domain import Aggregate
from eventsourcing.utils import get_topic

from bench.events.traces import RESULT, Run

_PAGE = 1_000


class Session(Aggregate):  # type: ignore[misc] # the package is only installed for this benchmark
    """An agent's run."""

    class Step(Aggregate.Event):  # type: ignore[misc] # likewise
        """Any event of a run."""

        type: str
        body: dict[str, Any]

    class Result(Step):
        """A tool's result. The package can select events by their class."""


class EventStore:
    """Stores and reads events with the `eventsourcing` package."""

    def __init__(self, path: str) -> None:
        self._app = Application(env={"PERSISTENCE_MODULE": "eventsourcing.sqlite", "SQLITE_DBNAME": path})

    def append(self, runs: Iterable[Run], prefix: str) -> Iterator[Any]:
        """Save each run's events in one transaction, and yield them."""
        sessions: dict[uuid.UUID, Session] = {}
        for user, name, events in runs:
            identifier = _identify(user, prefix + name)
            if identifier not in sessions:
                sessions[identifier] = Session._create(Session.Created, id=identifier)  # noqa: SLF001 -- documented
            for event in events:
                sessions[identifier].trigger_event(Session.Result if event["type"] == RESULT else Session.Step, **event)
            saved = (recording.domain_event for recording in self._app.save(sessions[identifier]))
            yield from (event for event in saved if isinstance(event, Session.Step))

    def read(self, user: str, name: str) -> Iterable[Any]:
        """Return one session's events."""
        events: Iterable[Any] = self._app.events.get(_identify(user, name), gt=1)
        return events

    def follow(self, *, only_results: bool = False) -> Iterator[Any]:
        """Yield the events of all sessions, oldest first."""
        start, topics = 1, [get_topic(Session.Result)] if only_results else []
        while page := self._app.recorder.select_notifications(start, _PAGE, topics=topics):
            yield from (one for one in map(self._app.mapper.to_domain_event, page) if isinstance(one, Session.Step))
            start = page[-1].id + 1

    def close(self) -> None:
        """Close the database."""
        self._app.close()


def _identify(user: str, name: str) -> uuid.UUID:
    return uuid.uuid5(uuid.NAMESPACE_URL, f"{user}/{name}")
