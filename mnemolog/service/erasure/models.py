"""The counts that all erasure results share."""

from __future__ import annotations

from mnemolog.service.models import ResultModel


class ErasureCounts(ResultModel):
    """Counts: agents with a person's data, spaces, sessions outside these, events in others' sessions, credentials.

    A person's erasure also counts their named sessions, and the events in those.
    """

    agents: int = 0
    spaces: int = 0
    sessions: int = 0
    events: int = 0
    credentials: int = 0
