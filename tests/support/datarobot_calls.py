"""Paths and responses of the DataRobot routes."""

from __future__ import annotations

from typing import Any

from tests.support.gateway_fakes import Server, id_in

SPACE, SESSION = id_in(3), id_in(3, 1)
DEFAULT = {"type": "soft_delete", "trigger": {"ttl": 15_552_000}}


def space_of(server: Server) -> str:
    return f"memory/{server.api('POST', 'memory/new/').json()['memorySpaceId']}/"


def session_of(server: Server) -> str:
    path = space_of(server) + "sessions/"
    body = {"participants": ["ada"], "lifecycleStrategies": [DEFAULT]}
    return f"{path}{server.api('POST', path, json=body).json()['id']}/"


def detail(response: Any) -> Any:
    return response.json()["detail"]
