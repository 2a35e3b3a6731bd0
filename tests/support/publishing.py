"""What the commands of a publisher are about, as keyword arguments of its methods."""

from __future__ import annotations

import json
from typing import TypedDict


class ByOwner(TypedDict):
    """An agent's memory of somebody."""

    agent: str
    invoker: str


class InSpace(TypedDict):
    """A user's space."""

    user: str
    space_id: str


class InSession(InSpace):
    """A session in a user's space."""

    session_id: str


def inbox_event(identifier, *, user="ann", text="likes tea", **attributes):
    """Return the value of a record for the inbox, written without our code."""
    data = {"target": {"agent": "assistant", "invoker": user}, "parts": [{"content": text}]}
    event = {"specversion": "1.0", "id": identifier, "type": "memory.add-memory.v1", "source": "agent/planner"}
    return json.dumps(event | {"tenant": "acme", "data": data} | attributes).encode()
