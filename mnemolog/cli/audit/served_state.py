"""Fetch a past state from a server, so that `mnemolog audit replay` can print it as if it came from the log."""

from __future__ import annotations

import argparse
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import NamedTuple, Protocol

from mnemolog.audit.past.rows import PastRow
from mnemolog.cli.connection import open_memory
from mnemolog.client.requests import make_request
from mnemolog.domain.values.schema import Json
from mnemolog.service.audit.models import StateQuery
from mnemolog.settings.settings import Settings


class Erased(Protocol):
    """An item that existed at the replayed time, but has been erased since."""

    def to_json(self) -> Json:
        """Return the entry as the API shows it."""
        ...


class State(Protocol):
    """The memories, messages and other items that existed at the replayed time."""

    @property
    def rows(self) -> Sequence[PastRow]:
        """The rows that existed at that time and have not been erased since."""
        ...

    @property
    def lost(self) -> Sequence[Erased]:
        """The items that existed at that time, but have been erased since."""
        ...

    @property
    def is_known(self) -> bool:
        """Whether the requested stream appears anywhere in the log."""
        ...


class Reading(Protocol):
    """A past state, which was either rebuilt from the log or fetched from a server."""

    @property
    def state(self) -> State:
        """The past state. Its rows may lack some fields until they are passed to `read`."""
        ...

    def read(self, rows: Iterable[PastRow]) -> AsyncIterator[list[PastRow]]:
        """Yield these rows with all of their fields, in batches."""
        ...


class _ServedErasure(NamedTuple):
    entry: Json

    def to_json(self) -> Json:
        return self.entry


class ServedState:
    """Wraps the response of `GET /audit/state`. It implements both the `Reading` and the `State` protocol."""

    def __init__(self, response: Json) -> None:
        self.rows = list(map(PastRow.from_json, response["rows"]))
        self.lost = list(map(_ServedErasure, response["erased"]))
        self.is_known = not response.get("unknown")
        self.state = self

    async def read(self, rows: Iterable[PastRow]) -> AsyncIterator[list[PastRow]]:
        """Yield the rows in one batch, since they are already complete."""
        yield list(rows)


def fetch_state(settings: Settings, options: argparse.Namespace, query: StateQuery) -> ServedState:
    """Ask the selected server for a past state. Raises NotAllowed unless the token has the `auditor` right."""
    with open_memory(settings, options) as memory:
        return memory.send(make_request("audit.state", ServedState, **query.model_dump()))
