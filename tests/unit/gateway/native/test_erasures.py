"""Erasure over HTTP: who may request it, which commands it sends, and what is refused before anything is stored."""

from __future__ import annotations

from typing import Any

import pytest

from mnemolog.domain.aggregates.maintenance import CompleteExtraction
from mnemolog.domain.erasure.owner import EraseOwner
from mnemolog.domain.erasure.ranges import Erase
from mnemolog.domain.values.times import DAY
from tests.support.gateway_fakes import API_TOKEN, NOW, Server, World, client_row, sha256, token_row

pytestmark = pytest.mark.unit

PREVIEW = "/v1/admin/retentionConfig/preview"
ERASURES = "/v1/admin/erasures"
MEMORY = {"agentID": "a", "invokerID": "b", "content": "text"}


@pytest.mark.parametrize(
    ("path", "body"),
    [(PREVIEW, {"memoryDays": 1}), *((path, {"kind": "tenant"}) for path in (ERASURES, f"{ERASURES}/preview"))],
)
def test_tenant_wide_operations_require_a_separate_permission(path: str, body: dict[str, Any]) -> None:
    world = World(clients_by_id={"planner": [client_row(admin=False)]})
    server = Server(world)
    assert server.sap("POST", path, json=body).status_code == 403
    world.clients_by_id = {"planner": [client_row(admin=True)]}
    assert server.sap("POST", path, json=body).status_code == (200 if path == PREVIEW else 403)
    assert not world.envelopes


def test_guarantee_8_a_user_token_erases_only_that_users_data() -> None:
    """Other users' data is not found by id, and naming another owner is refused."""
    server = Server()
    ours, theirs = ({"agentID": "a", "invokerID": user, "content": "c"} for user in ("ada", "bob"))
    memories = [server.sap("POST", "/v1/memories", json=memory).json()["id"] for memory in (theirs, ours)]
    user = {"authorization": f"Token {API_TOKEN}"}

    def erased(**asked: str) -> int:
        return server.send("POST", ERASURES, json=asked, headers=user).status_code

    assert [erased(kind="memory", id=one) for one in memories] == [404, 202]
    assert [erased(kind="owner", agentID="a", invokerID=one) for one in ("bob", "ada")] == [403, 202]
    space = server.api("POST", "memory/new/").json()["memorySpaceId"]
    body = {"participants": ["ada"], "lifecycleStrategies": []}
    session = server.api("POST", f"memory/{space}/sessions/", json=body).json()["id"]
    server.world.tokens[sha256("bob's")] = token_row(user="bob")
    for kind, one in (("session", session), ("space", space)):
        asked = {"kind": kind, "id": one}
        assert server.send("POST", ERASURES, json=asked, headers={"authorization": "Token bob's"}).status_code == 404
        assert erased(**asked) == 202


def test_a_preview_uses_the_requested_policy() -> None:
    server = Server()
    server.sap("POST", "/v1/memories", json=MEMORY)
    server.sap("PATCH", "/v1/admin/retentionConfig", json={"messageDays": 3})
    sent = len(server.world.envelopes)
    said = server.sap("POST", PREVIEW, json={"memoryDays": 2}).json()
    assert (said["memories"], said["messages"]) == (1, 0)
    assert server.world.filters[-4:][0] == ("memories", NOW - 2 * DAY)
    assert ("messages", NOW - 3 * DAY) in server.world.filters
    assert server.sap("POST", PREVIEW, json={"memoryDays": None, "messageDays": None}).json()["memories"] == 0
    assert server.sap("POST", PREVIEW, json={"memoryDays": -1}).status_code == 400
    assert len(server.world.envelopes) == sent


def test_an_entity_is_erased_by_its_id_and_an_owner_by_agent_and_user() -> None:
    server = Server()
    memory = server.sap("POST", "/v1/memories", json=MEMORY).json()["id"]
    said = server.sap("POST", ERASURES, json={"kind": "memory", "id": memory})
    assert (said.status_code, said.json()) == (202, {"kind": "memory", "id": memory})
    erasing = server.world.envelopes[-1].command
    assert isinstance(erasing, Erase)
    assert server.sap("POST", ERASURES, json={"kind": "memory", "id": memory}).status_code == 404
    assert server.sap("POST", ERASURES, json={"kind": "session", "id": "none of ours"}).status_code == 404
    said = server.sap("POST", ERASURES, json={"kind": "owner", "agentID": "a", "invokerID": "b"})
    assert said.status_code == 202
    last = server.world.envelopes[-1].command
    assert isinstance(last, EraseOwner)


@pytest.mark.parametrize(
    "body",
    [
        {"kind": "tenant", "id": "acme"},
        {"kind": "owner", "agentID": "a"},
        {"kind": "owner", "agentID": "a", "invokerID": " "},
        {"kind": "owner", "id": "x", "agentID": "a", "invokerID": "b"},
        {"kind": "memory"},
        {"kind": "memory", "id": "x", "agentID": "a"},
        {},
    ],
)
def test_guarantee_10_an_ambiguous_erasure_request_returns_400(body: dict[str, Any]) -> None:
    server = Server()
    assert server.sap("POST", ERASURES, json=body).status_code == 400
    assert not server.world.envelopes


def test_an_erasure_preview_returns_counts_and_erases_nothing() -> None:
    server = Server()
    memory = server.sap("POST", "/v1/memories", json=MEMORY).json()["id"]
    space = server.api("POST", "memory/new/").json()["memorySpaceId"]
    sent = len(server.world.envelopes)
    server.world.clients_by_id = {"planner": [client_row(roles=["eraser"])]}

    def counted(**asked: str) -> dict[str, Any]:
        said = server.sap("POST", f"{ERASURES}/preview", json=asked).json()
        return {name: count for name, count in said.items() if name not in {"kind", "asOf"}}

    assert counted(kind="memory", id=memory) == {"memories": 1}
    assert counted(kind="message", id="none of ours") == {"messages": 0}
    assert counted(kind="session", id=space) == {"sessions": 0}
    assert counted(kind="space", id="none of ours") == {"spaces": 0}
    assert counted(kind="owner", agentID="a", invokerID="b")["memories"] == 1
    assert counted(kind="tenant").keys() == {"memories", "messages", "spaces", "usageLogs"}
    assert server.sap("POST", f"{ERASURES}/preview", json={"kind": "memory"}).status_code == 400
    assert len(server.world.envelopes) == sent


def test_an_agent_lists_due_extractions_and_completes_them() -> None:
    server = Server()
    space = server.api("POST", "memory/new/").json()["memorySpaceId"]
    body = {"participants": ["ada"], "lifecycleStrategies": []}
    session = server.api("POST", f"memory/{space}/sessions/", json=body).json()["id"]
    listed = server.api("GET", f"memory/{space}/extractions/").json()
    assert [item["id"] for item in listed["items"]] == [session]
    assert server.api("POST", f"memory/{space}/sessions/{session}/extraction/").status_code == 204
    assert isinstance(server.world.envelopes[-1].command, CompleteExtraction)
    assert server.api("GET", f"memory/{session}/extractions/").status_code == 404
