"""Health checks for the components that the server depends on, such as Kafka or the search index.

The readiness route, the audit overview and the console all show the same list of checks, so a new check appears in each
of them. A check's text is public, and must not name a tenant or user.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NamedTuple

WRITES = "writes"
"""The key under which `/health/ready` reports that a ready server cannot write."""
_KEPT = "Nothing that was written is lost."


class Effect(NamedTuple):
    """Describes how a problem affects agents. A higher `severity` is worse, and 0 means only a warning."""

    severity: int
    headline: str
    advice: str
    is_ready: bool = True
    """Whether the server still counts as ready, so that a load balancer keeps sending it requests."""


NO_ANSWERS = Effect(9, "Agents get no answers", _KEPT, is_ready=False)
SOME_ANSWERS = Effect(8, "Some of the data cannot be read", _KEPT)
NO_WRITES = Effect(7, "Agents cannot write", f"Reads still work. {_KEPT}")
"""The server stays ready, since reads still work and all servers share the log."""
NO_SEARCH = Effect(6, "Agents cannot search", _KEPT, is_ready=False)
EDITED = Effect(5, "Data was edited outside the server", "What was edited is not shown to agents.")
NO_SIGN_IN = Effect(4, "The identity provider is failing", "Its tokens are accepted until the cached keys expire.")
NO_CHAT = Effect(3, "Chat completions are failing", "Other requests still work.")
KEYWORDS_ONLY = Effect(2, "Searches are failing", f"They still answer by keyword, but not by meaning. {_KEPT}")
NO_LEARNING = Effect(1, "Learning is failing", "Messages are still stored, and can be learned once the model works.")
LAGGING = Effect(0, "Searches may miss results", _KEPT)


class Check(NamedTuple):
    """The health of one component. `problem` is empty if it works, and `effect` describes the problem's impact."""

    name: str
    label: str
    problem: str
    effect: Effect
    if_well: str = "working"
    key: str = ""
    """The key of the problem in the response of `/health/ready`, if that is not `name`."""
    is_used: bool = True
    """False for a model that this server has not called yet, and therefore cannot vouch for."""

    @property
    def status(self) -> Literal["well", "watch", "broken"]:
        """The status is "well" if there is no problem, "watch" for a warning, and "broken" for a failure."""
        if not self.problem:
            return "well"
        return "broken" if self.effect.severity else "watch"

    @property
    def text(self) -> str:
        """The state in words."""
        return self.problem or self.if_well


def check_search(problem: str, effect: Effect) -> Check:
    """Build the health check for search. The caller passes `effect`, because search can fail in several ways."""
    return Check("search", "Searches", problem, effect)


def check_index(faults: Mapping[str, str]) -> list[Check]:
    """Return a failed check for each fault that makes the search index unusable.

    If there are none, `Health` checks search by looking at the embedding model and the index's lag.
    """
    return [check_search(fault, NO_SEARCH) for fault in faults.values()]
