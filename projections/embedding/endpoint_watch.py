"""Notice that an embeddings endpoint fails for searches.

A search falls back to keywords and still succeeds, so an operator would otherwise only learn of the failure from the
next write. A model in this process is not watched, because the health check already reports whether it has loaded.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from mnemolog.domain.ports.storage import Embedder
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.model_files import API_PREFIX

_log = logging.getLogger(__name__)


class EndpointWatch:
    """Records whether the latest query to an endpoint was embedded in time, and logs each change."""

    def __init__(self, embedder: Embedder, seconds: float) -> None:
        """Watch an embedder. `seconds` is how long a search waits for its query to be embedded."""
        self._embedder = embedder
        self._seconds = seconds
        self.fault = ""
        """The reason why the latest query failed, or "" if it succeeded. It never contains the query's text."""

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Record whether the enclosed call to the model succeeds in time. This must run on an event loop."""
        reason = f"the embeddings endpoint did not respond within {self._seconds:g} s"
        timer = asyncio.get_running_loop().call_later(self._seconds, self._record_fault, reason)
        try:
            yield
        except Unavailable as error:
            self._record_fault(str(error))
            raise
        else:
            if self.fault:
                _log.info("searches work again")
            self.fault = ""
        finally:
            timer.cancel()

    def _record_fault(self, reason: str) -> None:
        # Reading `model` raises Unavailable until the model has loaded.
        with suppress(Unavailable):
            if self._embedder.model.startswith(API_PREFIX):
                if not self.fault:
                    _log.warning("searches can only use keywords, because %s", reason)
                self.fault = reason
