"""Detect backfills that rely on a CloudEvent's `time`, which is not stored.

`created` is never copied from `time`. SDKs set a new `time` on each retry, which would make it a different command, and
setting `created` disables automatic learning.
"""

from __future__ import annotations

from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.times import SECOND, from_text

UNDATED_WARNING = (
    "an event's `time` is over an hour old, but its data is dated when it is stored. To keep the time, set `created`"
    " on each message, memory or event"
)
_TOLERANCE = 3_600 * SECOND
_MAX_SENDERS = 100


def is_undated_backfill(time: object, command: Command, arrival: int) -> bool:
    """Return whether an event looks like a backfill that forgot to set `created`.

    This is the case if its `time` is more than an hour before its `arrival` (µs), and any part has no `created`.
    """
    try:
        is_old = isinstance(time, str) and arrival - from_text(time.upper()) > _TOLERANCE
    except ValueError:
        return False
    return is_old and any(getattr(part, "created", "") is None for part in command.parts)


class BackfillWarnings:
    """Warns once per sender. Senders choose their own names, so only the first 100 are tracked."""

    def __init__(self) -> None:
        self._senders: set[tuple[str, str]] = set()

    def take(self, tenant: str, actor: str) -> str | None:
        """Return the warning for a sender, or None if the sender has already been warned."""
        if (tenant, actor) in self._senders or len(self._senders) >= _MAX_SENDERS:
            return None
        self._senders.add((tenant, actor))
        return f"{UNDATED_WARNING}. This is logged only once for {actor!r} of the tenant {tenant!r}"
