"""Poll until a user's texts are available to semantic search. Shared by both clients."""

from __future__ import annotations

import time
from collections.abc import Callable

from mnemolog.client.models import Json
from mnemolog.client.requests import ClientRequest, make_request
from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.errors import Unavailable
from mnemolog.inputs.arguments import Name

OnIndexed = Callable[[int, int], None]
"""Called with the number of indexed texts and the total."""

PAUSE_SECONDS = 0.2


class IndexWait:
    """Tracks indexing progress. Send `request` and pass the result to `record` until `is_done` is true."""

    def __init__(self, user: Name | None, agent: Name, patience: float, on_progress: OnIndexed | None) -> None:
        self.request: ClientRequest[Json] = make_request("recall.advance_index", dict, user=user, agent=agent)
        self.total = 0
        self._missing: int | None = None
        self._patience = patience
        self._deadline = time.monotonic() + patience
        self._on_progress = on_progress

    @property
    def is_done(self) -> bool:
        """Whether all texts are indexed."""
        return self._missing == 0

    def record(self, state: Json) -> None:
        """Record a poll's result. Raises Unavailable if the index has made no progress within the timeout."""
        if (state["total"], state["missing"]) != (self.total, self._missing):
            self._deadline = time.monotonic() + self._patience
        elif time.monotonic() >= self._deadline:
            message = (
                f"{format_count(state['missing'], 'text')} not yet indexed, and indexing made no progress for "
                f"{self._patience:g} seconds; check the log for embedding or index errors, then wait again"
            )
            raise Unavailable(message)
        self.total, self._missing = state["total"], state["missing"]
        if self._on_progress is not None:
            self._on_progress(self.total - state["missing"], self.total)
