"""The counts that all erasure results share."""

from __future__ import annotations

from mnemolog.service.models import ResultModel


class ErasureCounts(ResultModel):
    """The amount of data in an erasure.

    `agents` counts the agents with data about the user. `sessions` counts the sessions outside the erased spaces, and
    `events` counts the events in other users' sessions.

    A person's erasure also counts their own sessions, and the events in those sessions.
    """

    agents: int = 0
    spaces: int = 0
    sessions: int = 0
    events: int = 0
    credentials: int = 0
