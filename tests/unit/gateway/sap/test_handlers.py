"""`/v1` accepts what the SAP SDK sends, and returns what it expects."""

from __future__ import annotations

from typing import Any

import pytest

from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.ports.storage import Match, Scope
from mnemolog.domain.values.outcomes import Accepted, Landed, Reason, Rejected
from tests.support.gateway_fakes import Server, World, id_in

pytestmark = pytest.mark.unit

WHO = {"agentID": "planner", "invokerID": "ada"}
MEMORY = {**WHO, "content": "Ada prefers dark mode."}
MESSAGE = {**WHO, "messageGroup": "monday", "role": "USER", "content": "Good morning"}
AT = "2025-11-18T12:26:40.000000Z"
VERBATIM: dict[str, Any] = {"URLValue": 1, "order_id": None, "b": [1.5, {"Z": "ü😀"}], "a": {}}


def test_a_memory_is_created_read_updated_searched_and_deleted() -> None:
    server = Server()
    created = server.sap("POST", "/v1/memories", json={**MEMORY, "metadata": VERBATIM, "unknown": 1})
    assert created.status_code == 201
    memory = created.json()
    assert memory == {
        **MEMORY,
        "id": memory["id"],
        "metadata": VERBATIM,
        "createTimestamp": memory["createTimestamp"],
        "updateTimestamp": memory["updateTimestamp"],
    }
    assert list(memory["metadata"]) == list(VERBATIM)
    path = f"/v1/memories({memory['id']})"
    assert server.sap("GET", path).json() == memory
    assert server.sap("GET", f"/v1/memories('{memory['id']}')").json() == memory
    changed = server.sap("PATCH", path, json={"metadata": {}})
    assert (changed.status_code, changed.json()["metadata"], changed.json()["content"]) == (200, {}, MEMORY["content"])
    assert server.sap("GET", "/v1/memories?%24top=50").json()["value"][0]["id"] == memory["id"]
    assert server.sap("DELETE", path, headers={"content-type": "application/json"}).status_code == 204
    assert server.sap("GET", path).status_code == 404
    assert server.sap("DELETE", path).status_code == 404


def test_timestamps_are_iso_8601_with_microseconds() -> None:
    assert Server().sap("POST", "/v1/memories", json=MEMORY).json()["createTimestamp"] == AT


def test_absent_metadata_is_an_empty_object() -> None:
    """The SAP SDK's guide shows `{}` for absent metadata."""
    server = Server()
    for body in (MEMORY, {**MEMORY, "metadata": None}):
        assert server.sap("POST", "/v1/memories", json=body).json()["metadata"] == {}
    assert server.sap("POST", "/v1/messages", json=MESSAGE).json()["metadata"] == {}


def test_a_message_is_created_read_listed_and_deleted() -> None:
    server = Server()
    created = server.sap("POST", "/v1/messages", json=MESSAGE)
    message = created.json()
    assert (created.status_code, message) == (
        201,
        {**MESSAGE, "id": message["id"], "metadata": {}, "createTimestamp": AT},
    )
    path = f"/v1/messages({message['id']})"
    assert server.sap("GET", path).json() == message
    refused = server.sap("PATCH", path, json={"content": "x"})
    assert (refused.status_code, refused.json()["error"]["code"]) == (405, "405")
    assert set(refused.headers["allow"].split(", ")) == {"GET", "HEAD", "DELETE"}
    assert server.sap("GET", "/v1/messages").json() == {"value": [message]}
    assert server.sap("DELETE", path).status_code == 204
    assert server.sap("GET", path).status_code == 404


@pytest.mark.parametrize("identifier", ["non-existent-id", "a%2Fb", "'x'", "%00", "%FF", "1" * 500])
@pytest.mark.parametrize("method", ["GET", "PATCH", "DELETE"])
def test_a_malformed_id_returns_404(method: str, identifier: str) -> None:
    """The SDK turns 404, but not 400, into its NotFound error."""
    server = Server()
    response = server.sap(method, f"/v1/memories({identifier})", json={"content": "x"})
    assert (response.status_code, response.json()["error"]["code"]) == (404, "404")
    assert server.world.envelopes == []


def test_patching_a_missing_memory_returns_404() -> None:
    server = Server()
    assert server.sap("PATCH", f"/v1/memories({id_in(7)})", json={"content": "x"}).status_code == 404


@pytest.mark.parametrize(
    "body",
    [
        {},
        {"content": "x"},
        {**MEMORY, "agentID": ""},
        {**MEMORY, "agentID": " "},
        {**MEMORY, "agentID": 7},
        {**MEMORY, "invokerID": "x" * 5_000},
        {**MEMORY, "content": ""},
        {**MEMORY, "content": None},
        {**MEMORY, "content": ["x"]},
        {**MEMORY, "metadata": "x"},
        {**MEMORY, "metadata": [1]},
        {**WHO, "agentid": "x"},
    ],
)
def test_an_invalid_memory_returns_400_and_stores_nothing(body: dict[str, Any]) -> None:
    server = Server()
    response = server.sap("POST", "/v1/memories", json=body)
    assert response.status_code == 400
    assert any(name in response.json()["error"]["message"] for name in ("agentID", "invokerID", "content", "metadata"))
    assert server.world.envelopes == []


@pytest.mark.parametrize("change", [{"role": "user"}, {"role": None}, {"role": "BOT"}, {"messageGroup": ""}])
def test_an_invalid_message_returns_400(change: dict[str, Any]) -> None:
    """The SDK does not check roles, so the server must."""
    assert Server().sap("POST", "/v1/messages", json={**MESSAGE, **change}).status_code == 400


@pytest.mark.parametrize("body", [{}, {"content": ""}, {"content": None}, {"id": "x"}, {"agentID": "x"}])
def test_an_invalid_update_returns_400(body: dict[str, Any]) -> None:
    server = Server()
    identifier = server.sap("POST", "/v1/memories", json=MEMORY).json()["id"]
    assert server.sap("PATCH", f"/v1/memories({identifier})", json=body).status_code == 400


# ---- lists -----------------------------------------------------------------------------------------------------------


def test_filter_and_paging_are_passed_to_the_query_unchanged() -> None:
    server = Server()
    query = {"$filter": "agentID eq 'O''B' and contains(metadata, '\"a\":')", "$top": "100000", "$skip": "3"}
    assert server.sap("GET", "/v1/memories", params=query).json() == {"value": []}
    wanted = Filter(agent="O'B", contains=(Match("metadata", '"a":'),), notes=False)
    assert server.world.filters == [(wanted, 3, 100_000)]


def test_the_count_ignores_paging() -> None:
    """`$top=0&$count=true` is how the SDK counts."""
    server = Server()
    for _ in range(3):
        server.sap("POST", "/v1/memories", json=MEMORY)
    counted = server.sap("GET", "/v1/memories?%24top=0&%24count=true").json()
    assert counted == {"@odata.count": 3, "value": []}
    assert server.sap("GET", "/v1/messages?%24top=0&%24count=true").json()["@odata.count"] == 0


def test_a_last_page_is_counted_without_a_second_query(monkeypatch: pytest.MonkeyPatch) -> None:
    """A separate count is needed only if the list may continue beyond the page."""
    server = Server()
    for _ in range(3):
        server.sap("POST", "/v1/memories", json=MEMORY)

    async def grown(*_: object) -> int:
        return 4

    monkeypatch.setattr(server.world, "count_memories", grown)
    for query, count in (("", 3), ("&%24top=9", 3), ("&%24skip=2&%24top=2", 3), ("&%24top=3", 4), ("&%24skip=9", 4)):
        assert server.sap("GET", f"/v1/memories?%24count=true{query}").json()["@odata.count"] == count


def test_a_contradictory_filter_gives_an_empty_list() -> None:
    server = Server()
    server.sap("POST", "/v1/memories", json=MEMORY)
    query = {"$filter": "agentID eq 'a' and agentID eq 'b'", "$count": "true"}
    assert server.sap("GET", "/v1/memories", params=query).json() == {"@odata.count": 0, "value": []}
    assert server.world.filters == []


@pytest.mark.parametrize(
    "query", ["%24filter=x", "%24top=-1", "%24top=x", "%24orderby=id", "%24filter=%FF", "%24count=1", "%24filter="]
)
def test_an_invalid_query_returns_400(query: str) -> None:
    """Ignoring an invalid query would return more than was requested."""
    response = Server().sap("GET", f"/v1/memories?{query}")
    assert (response.status_code, response.json()["error"]["code"]) == (400, "400")


# ---- search ----------------------------------------------------------------------------------------------------------


def test_search_applies_scope_and_defaults_and_returns_only_a_value_field() -> None:
    """The default threshold is 0.6, and the default limit is 10."""
    server = Server()
    server.sap("POST", "/v1/memories", json=MEMORY)
    response = server.sap("POST", "/v1/memories/search", json={**WHO, "query": "dark mode"})
    assert list(response.json()) == ["value"]
    assert response.json()["value"][0]["similarity"] == 0.75
    assert response.json()["value"][0]["content"] == MEMORY["content"]
    assert server.world.searches == [(Scope("acme", "planner", "ada"), "dark mode", 0.6, 10)]


@pytest.mark.parametrize(
    ("change", "status"),
    [
        ({"query": "x" * 5}, 200),
        ({"query": "x" * 5_000}, 200),
        ({"threshold": 0}, 200),
        ({"threshold": 1}, 200),
        ({"top": 50}, 200),
        ({"query": "four"}, 400),
        ({"query": "x" * 5_001}, 400),
        ({"query": 12_345}, 400),
        ({"threshold": -0.01}, 400),
        ({"threshold": 1.01}, 400),
        ({"threshold": True}, 400),
        ({"threshold": "0.5"}, 400),
        ({"threshold": None}, 400),
        ({"threshold": 10**400}, 400),
        ({"top": 0}, 400),
        ({"top": 51}, 400),
        ({"top": 1.5}, 400),
        ({"top": True}, 400),
        ({"agentID": ""}, 400),
    ],
)
def test_a_search_enforces_the_limits_of_query_threshold_and_top(change: dict[str, Any], status: int) -> None:
    body = {**WHO, "query": "dark mode", **change}
    assert Server().sap("POST", "/v1/memories/search", json=body).status_code == status


def test_a_search_on_a_lagging_or_unavailable_index_returns_503() -> None:
    """An empty result would hide the index problem."""
    server = Server(World(late=True))
    server.reasons = {"search": "the vector index in /srv/mnemolog is open in another process"}
    response = server.sap("POST", "/v1/memories/search", json={**WHO, "query": "dark mode"})
    assert response.status_code == 503
    assert response.json()["error"]["message"].endswith("last change; try again shortly"), "readiness is the operator's"
    server.world.unready = "the embedding model is being loaded"
    response = server.sap("POST", "/v1/memories/search", json={**WHO, "query": "dark mode"})
    assert response.status_code == 503
    assert response.json()["error"]["message"].endswith("/health/ready: the embedding model is being loaded")


# ---- the retention policy --------------------------------------------------------------------------------------------


def test_the_policy_always_exists_and_can_be_updated_partially() -> None:
    server = Server()
    path = "/v1/admin/retentionConfig"
    start = server.sap("GET", path).json()
    assert start == {
        "id": 1,
        "messageDays": None,
        "memoryDays": None,
        "usageLogDays": None,
        "createTimestamp": None,
        "updateTimestamp": None,
    }
    assert server.sap("PATCH", path, json={"messageDays": 30, "memoryDays": 0}).json()["messageDays"] == 30
    changed = server.sap("PATCH", path, json={"messageDays": None}).json()
    assert (changed["messageDays"], changed["memoryDays"], changed["updateTimestamp"]) == (None, 0, AT)


@pytest.mark.parametrize("days", [-1, 1.5, "30", True, 10**9])
def test_an_invalid_number_of_days_returns_400(days: Any) -> None:
    response = Server().sap("PATCH", "/v1/admin/retentionConfig", json={"messageDays": days})
    assert response.status_code == 400
    assert "messageDays" in response.json()["error"]["message"]


# ---- repeats and refusals --------------------------------------------------------------------------------------------


def test_a_retried_create_returns_the_resource_as_it_is_now() -> None:
    server = Server()
    headers = {"idempotency-key": "k"}
    first = server.sap("POST", "/v1/memories", json=MEMORY, headers=headers).json()
    server.sap("PATCH", f"/v1/memories({first['id']})", json={"content": "newer"})
    server.world.answer = lambda _: Accepted((Landed(f"acme/memory/{first['id']}", 0, first["id"], 0),), repeated=True)
    assert server.sap("POST", "/v1/memories", json=MEMORY, headers=headers).json()["content"] == "newer"
    server.world.rows.clear()
    assert server.sap("POST", "/v1/memories", json=MEMORY, headers=headers).status_code == 404
    assert server.sap("DELETE", f"/v1/memories({first['id']})", headers=headers).status_code == 204


@pytest.mark.parametrize(("reason", "status"), [(Reason.TOO_LARGE, 400), (Reason.INVALID, 400)])
def test_a_rejection_keeps_its_status_and_text(reason: Reason, status: int) -> None:
    server = Server(World(answer=lambda _: Rejected(reason, "because")))
    response = server.sap("POST", "/v1/memories", json=MEMORY)
    assert (response.status_code, response.json()["error"]) == (status, {"code": str(status), "message": "because"})
