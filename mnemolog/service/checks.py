"""The verdict on a part that the server depends on.

The readiness route, the audit overview and the console all show the same list of checks, so a new check appears in each
of them. Its text is public, and must not name a tenant or user.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NamedTuple

WRITES = "writes"
"""The key under which `/health/ready` reports that a ready server cannot write."""
_KEPT = "Nothing that was written is lost."


class Effect(NamedTuple):
    """What a problem means for agents. A higher `severity` is worse, and 0 is only worth watching."""

    severity: int
    headline: str
    advice: str
    is_ready: bool = True
    """Whether the server should stay in its load balancer."""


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
    """The state of one part. `problem` is empty if it works, and `effect` says what a problem means."""

    name: str
    label: str
    problem: str
    effect: Effect
    if_well: str = "working"
    key: str = ""
    """The key of the problem in the response of `/health/ready`, if that is not `name`."""

    @property
    def status(self) -> Literal["well", "watch", "broken"]:
        """How bad the state is."""
        if not self.problem:
            return "well"
        return "broken" if self.effect.severity else "watch"

    @property
    def text(self) -> str:
        """The state in words."""
        return self.problem or self.if_well


def check_search(problem: str, effect: Effect) -> Check:
    """Return the check of searches, which can fail in several ways."""
    return Check("search", "Searches", problem, effect)


def check_index(faults: Mapping[str, str]) -> list[Check]:
    """Return a check if a search index is unusable. Otherwise `Health` judges searches by their model and their lag."""
    return [check_search(fault, NO_SEARCH) for fault in faults.values()]
