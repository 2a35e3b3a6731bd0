"""Decide whether a CloudEvent's `source` is part of its identity over HTTP (ADR 0009)."""

from __future__ import annotations

import hashlib
from typing import Final

from mnemolog.domain.aggregates.message import AddMessage, AddMessages
from mnemolog.domain.aggregates.space import CreateSpace
from mnemolog.domain.values.ids import get_key_owner
from mnemolog.domain.values.schema import Command

OWN_SOURCE: Final = "mnemolog-publisher"
"""The source that mnemolog's own publishers send.

Their idempotency keys are scoped to the credential, like `Memory`'s.
"""
_MAX_CREDENTIALS = 10_000


def ignores_source(command: Command) -> bool:
    """Return whether this command's id must be independent of the event's `source`.

    This is true for messages, so that a reply can find a question that was sent from another source. Their sources are
    distinguished by `hash_source` instead. It is also true for creating a space without a deduplication key. That
    command is routed by its id, and a retry must reach the same sequencer.
    """
    if isinstance(command, CreateSpace):
        return command.parts[0].deduplication_key is None
    return isinstance(command, AddMessage | AddMessages)


def hash_source(actor: str, source: str) -> str:
    """Return the value of the `codec.SOURCE_HASH` header for an event from this source.

    The result is "" if the event has no source or comes from one of our own publishers. An empty hash matches every
    source.
    """
    return (
        ""
        if source in {"", OWN_SOURCE}
        else hashlib.sha256(f"{get_key_owner(actor)}\0{source}".encode(errors="replace")).hexdigest()[:16]
    )


class SecondSources:
    """Detects the first time that a credential uses a second source."""

    def __init__(self) -> None:
        self._first_sources: dict[tuple[str, str], int | None] = {}
        """Maps each credential to a hash of the first source it used, or to None once a second source was reported."""

    def record(self, tenant: str, actor: str, source: str) -> bool:
        """Record a source, and return True if it is the credential's second."""
        first = self._first_sources.pop((tenant, actor), hash(source))
        is_second = first not in {None, hash(source)}
        self._first_sources[tenant, actor] = None if is_second else first
        if len(self._first_sources) > _MAX_CREDENTIALS:
            del self._first_sources[next(iter(self._first_sources))]  # the least recently used
        return is_second
