"""The kinds of steps in a run, and the values that steps pass to later ones.

A phase is a generator of steps, and does no I/O itself. The completeness check can therefore list what a run covers
without starting a server.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from bench.team.data import AGENTS, HEAVY_USER, PUBLISHER
from bench.team.deployment import Deployment

OWNER: Mapping[str, Any] = {"user": HEAVY_USER, "agent": AGENTS[0]}
SAP_OWNER: Mapping[str, Any] = {"invokerID": HEAVY_USER, "agentID": AGENTS[0]}
PAGE_BYTES = 66 << 20
"""The documented 64 MiB of a page, plus its envelope."""


@dataclass
class Context:
    """What the phases know about the deployment. Steps fill in the fields as the run proceeds."""

    on_kafka: bool
    scale: float = 1.0
    url: str = "URL"
    settings: Mapping[str, str] = field(default_factory=dict)
    token: str = ""
    publisher_token: str = ""
    other_tenant_token: str = ""
    cookie: str = ""
    started: str = "START"
    first_third_loaded: str = "TIME"
    memory: str = "MEMORY"
    message: str = "MESSAGE"
    session: str = "SESSION"
    space: str = "SPACE"
    erasure: str = "ERASURE"
    undo: str = "UNDO"
    question: str = "QUESTION"
    given: Any = None
    history: Sequence[Mapping[str, str]] = ()

    @property
    def writer(self) -> str:
        """The writer of the second third of the data."""
        return PUBLISHER if self.on_kafka else "token/publisher"

    @property
    def remote(self) -> dict[str, str]:
        """The settings that make a command use the server."""
        return {"URL": self.url, "TOKEN": self.token}


@dataclass(frozen=True)
class Request:
    """A measured request. `route` is a method and a path from the OpenAPI document, and `ids` fill in the path."""

    route: str
    query: Mapping[str, Any] = field(default_factory=dict)
    body: Any = None
    ids: Mapping[str, str] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    label: str = ""
    other_statuses: Sequence[int] = ()
    """The statuses that are expected in addition to 2xx."""
    max_bytes: int = PAGE_BYTES
    streams: bool = False
    """Whether the response is streamed. It may then have any size, but must need little memory."""
    read: Callable[[Any], None] | None = None
    """Receives the parsed response, to check it or to keep values from it."""
    covers: Sequence[str] = ()


@dataclass(frozen=True)
class Command:
    """A measured command. Names in capitals, such as MEMORY, are replaced with the values in the `Context`."""

    line: str
    settings: Mapping[str, str] = field(default_factory=dict)
    label: str = ""
    redirect: bool = False
    exit_codes: Sequence[int] = (0,)
    streams: bool = False
    module: str = ""
    """A module to run with Python instead of the `mnemolog` command."""
    other_users_write: bool = True
    covers: Sequence[str] = ()


@dataclass(frozen=True)
class Action:
    """A function that sends several requests. It is measured if it has a title, and otherwise prepares later steps."""

    run: Callable[[Deployment, Context], None]
    title: str = ""
    covers: Sequence[str] = ()


Step = Request | Command | Action


class WrongResult(Exception):
    """A step succeeded, but returned something other than the stored data."""


def check_equal(found: object, expected: object) -> None:
    """Raise WrongResult unless the values are equal."""
    if found != expected:
        message = f"expected {expected}, but found {found}"
        raise WrongResult(message)


def format_now() -> str:
    """Return the current time as text for a URL or a command line."""
    return f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
