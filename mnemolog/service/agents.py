"""Choose the agents that a search covers. Each agent's data is separate, unless the caller asks for others."""

from __future__ import annotations

import heapq
from collections.abc import Sequence
from typing import Literal, TypeVar

from mnemolog.domain.ports.search import RankedMemory, RankedMessage
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.errors import Unavailable
from mnemolog.service.errors import invalid_argument
from mnemolog.service.models import MOST_SEARCHED_AGENTS
from mnemolog.service.ports import Ports

_Hit = TypeVar("_Hit", RankedMemory, RankedMessage)
Kind = Literal["memories", "messages"]


async def list_scopes(ports: Ports, kind: Kind, own: Scope, also: Sequence[str], *, all_agents: bool) -> list[Scope]:
    """Return one search scope for each agent to search, starting with the caller's own agent.

    Raises ServiceError if there are too many agents.
    """
    limit = MOST_SEARCHED_AGENTS + 1
    agents = await ports.queries.list_agents(own.tenant, kind, own.invoker, limit) if all_agents else also
    if len(agents) > MOST_SEARCHED_AGENTS:
        detail = f"this user has data from more than {MOST_SEARCHED_AGENTS} agents; list the ones to search in `also`"
        raise invalid_argument(detail, "all_agents")
    return [own._replace(agent=agent) for agent in dict.fromkeys([own.agent, *agents])]


def merge_hits(lists: Sequence[Sequence[_Hit]], limit: int) -> list[_Hit]:
    """Merge the agents' lists of hits by score. Hits from the same agent stay in their original order."""
    return list(heapq.merge(*lists, key=lambda hit: -hit.score))[:limit]


async def find_other_agents(ports: Ports, kind: Kind, scopes: Sequence[Scope]) -> tuple[str, ...]:
    """Explain an empty result by naming the agents that have data about the user, but were not searched."""
    try:
        agents = await ports.queries.list_agents(scopes[0].tenant, kind, scopes[0].invoker, MOST_SEARCHED_AGENTS)
    except Unavailable:  # The names are only a hint, so don't fail if another agent's partition is unavailable.
        return ()
    return tuple(agent for agent in agents if all(agent != scope.agent for scope in scopes))
