"""Types for all of a person's data across a tenant's agents, spaces, sessions and credentials.

`user` is the invoker of memories, the user of spaces, and a participant or emitter in sessions.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from mnemolog.domain.ports.queries import PageEnd


class PersonListed(NamedTuple):
    """A user with stored data, and their record counts."""

    user: str
    memories: int = 0
    messages: int = 0
    spaces: int = 0
    sessions: int = 0
    """The number of sessions that the user takes part in, across all spaces."""


class AgentCounts(NamedTuple):
    """How much an agent has stored about a person."""

    agent: str
    memories: int
    messages: int


class SpaceOf(NamedTuple):
    """A person's memory space."""

    id: str
    description: str | None
    created: int


class Participation(NamedTuple):
    """A session that a person takes part in or has spoken in.

    `own` is true if the person is a participant. `said` lists the sequence ids of the person's events.
    """

    id: str
    space: str
    owner: str
    own: bool
    said: tuple[int, ...]
    created: int
    name: str | None = None
    events: int | None = None
    """The total event count. This and `name` are set only for the person's own named sessions."""
    withdrawn: int = 0
    """How many of these events an undo has withdrawn."""


class SessionPaging(NamedTuple):
    """Selects a person's newest sessions, optionally older than `before`."""

    limit: int
    before: PageEnd | None = None


class CredentialOf(NamedTuple):
    """An active credential in a person's name."""

    kind: str
    id: str
    created: int


class Hold(NamedTuple):
    """A summary of the legal holds on a person.

    `created` is when the first hold was placed (µs). `reasons` lists the distinct reasons of all the holds, and
    `reason` is the first of them.
    """

    reason: str | None
    created: int
    reasons: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class KnownPerson:
    """All data about a user; empty if there is none."""

    user: str
    agents: Sequence[AgentCounts] = ()
    spaces: Sequence[SpaceOf] = ()
    sessions: Sequence[Participation] = ()
    credentials: Sequence[CredentialOf] = ()
    hold: Hold | None = None

    @property
    def known(self) -> bool:
        """Whether there is any data about the user."""
        return bool(self.agents or self.spaces or self.sessions or self.credentials)

    def summarize(self) -> PersonListed:
        """Return the user's entry in a list of people."""
        memories = sum(counts.memories for counts in self.agents)
        messages = sum(counts.messages for counts in self.agents)
        return PersonListed(
            self.user, memories, messages, len(self.spaces), sum(session.own for session in self.sessions)
        )
