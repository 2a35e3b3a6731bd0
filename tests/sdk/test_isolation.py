"""Guarantee 8: no tenant can read, change, count, search or detect another tenant's data through any route.

The routes come from the OpenAPI document, so a new route is either tested or fails this suite.
"""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Any, NamedTuple

import httpx
import pytest

from tests.support.sdk.servers import Server
from tests.support.sdk.wire import Http, bearer, token_of

pytestmark = pytest.mark.sdk
ZONE = "provider"
MEMORY = {"agentID": "a", "invokerID": "i", "content": "The treasure is under the oak", "metadata": {"secret": "oak"}}
MESSAGE = {"agentID": "a", "invokerID": "i", "messageGroup": "g", "role": "USER", "content": "The treasure"}
SEARCH = {"agentID": "a", "invokerID": "i", "query": "Where is the treasure?", "threshold": 0.0, "top": 50}
DELETE = "memory.delete-memory.v1"
AUDITOR = ("--role", "auditor", "--role", "admin")
PUBLIC_PATHS = {"/", "/oauth/token", "/health/live", "/health/ready", "/openapi.json", "/docs", "/metrics"}
PUBLIC_PATHS |= {"/asyncapi.json", "/schemas/{group}/{file}"}
PUBLIC_PATHS |= {"/.well-known/oauth-protected-resource/mcp"}
"""Paths that expose no tenant data."""


class Party(NamedTuple):
    """A caller with credentials for both APIs."""

    v1: Http
    v2: Http

    def send(self, method: str, path: str, body: Any = None, **options: Any) -> httpx.Response:
        return (self.v2 if path.startswith("/api/") else self.v1).send(method, path, body, **options)


@contextlib.contextmanager
def _party(server: Server, oauth: str, api: str) -> Iterator[Party]:
    with Http(server.url, bearer(oauth)) as v1, Http(server.url, {"Authorization": f"Token {api}"}) as v2:
        yield Party(v1, v2)


def _create_data(owner: Party) -> dict[str, str]:
    """Create one record of each kind, and return the values for the routes' path parameters."""
    space = owner.v2.post("/api/v2/memory/new/", {"deduplicationKey": "key", "description": "oak"}).json()
    sessions = f"/api/v2/memory/{space['memorySpaceId']}/sessions/"
    session = owner.v2.post(
        sessions, {"participants": [space["userId"]], "deduplicationKey": "key", "metadata": {"secret": "oak"}}
    ).json()
    events = f"{sessions}{session['id']}/events/"
    owner.v2.post(events, {"body": {"content": "the oak"}, "emitter": {"type": "user", "id": space["userId"]}})
    memory = owner.v1.post("/v1/memories", MEMORY).json()
    message = owner.v1.post("/v1/messages", MESSAGE).json()
    owner.v1.post("/events", {"user": "i", "session": "g", "type": "found", "body": {"where": "the oak"}})
    owner.v1.patch("/v1/admin/retentionConfig", {"messageDays": 123})
    return {
        "space": space["memorySpaceId"],
        "session": session["id"],
        "sequence": "0",
        "memory": memory["id"],
        "message": message["id"],
        "name": "g",
        "user": "i",
        "key": "nobody-has-such-a-key",
    }


def _path(route: str, ids: dict[str, str]) -> str:
    named = {**ids, "id": ids["message" if "messages" in route else "memory"]}
    return route.format(**named)


def _read_state(party: Party, ids: dict[str, str]) -> list[Any]:
    space = f"/api/v2/memory/{ids['space']}/"
    session = f"{space}sessions/{ids['session']}/"
    found = [party.v2.get(path).json() for path in (space, f"{space}sessions/", session, f"{session}events/")]
    lists = ("/v1/memories?$count=true", "/v1/messages?$count=true", "/v1/admin/retentionConfig")
    found += [party.v1.get(path).json() for path in (*lists, "/events?user=i&session=g")]
    return [*found, party.v1.post("/v1/memories/search", SEARCH).json()]


STRANGERS: dict[str, Callable[[Server, str], tuple[tuple[str, str], tuple[str, str]]]] = {}
"""Named factories that return /v1 and /api/v2 tokens for the data's owner and for an unauthorized caller."""


def _stranger(make: Callable[[Server, str], tuple[tuple[str, str], tuple[str, str]]]) -> None:
    STRANGERS[make.__name__.strip("_")] = make


@_stranger
def _another_tenant(server: Server, tenant: str) -> tuple[tuple[str, str], tuple[str, str]]:
    return (
        (token_of(server, server.client(tenant, *AUDITOR)), server.token(tenant, "ann")),
        (token_of(server, server.client(f"{tenant}-b", *AUDITOR)), server.token(f"{tenant}-b", "ann")),
    )


@_stranger
def _a_tenant_of_nearly_the_same_name(server: Server, tenant: str) -> tuple[tuple[str, str], tuple[str, str]]:
    return (
        (token_of(server, server.client(tenant, *AUDITOR)), server.token(tenant, "ann")),
        (token_of(server, server.client(tenant.upper(), *AUDITOR)), server.token(f"{tenant} ", "ann")),
    )


@_stranger
def _a_subscriber_of_the_owner(server: Server, tenant: str) -> tuple[tuple[str, str], tuple[str, str]]:
    client = server.client(tenant, "--identityzone", ZONE, *AUDITOR)
    return (
        (token_of(server, client, f"{ZONE}.example.com"), server.token(tenant, "ann")),
        (token_of(server, client, "acme.example.com"), server.token(tenant, "bob")),
    )


@_stranger
def _the_provider_of_the_owner(server: Server, tenant: str) -> tuple[tuple[str, str], tuple[str, str]]:
    client = server.client(tenant, "--identityzone", ZONE, *AUDITOR)
    return (
        (token_of(server, client, "acme.example.com"), server.token(tenant, "ann")),
        (token_of(server, client, "localhost"), server.token(tenant, "a/nn")),
    )


@pytest.fixture(params=sorted(STRANGERS))
def parties(request: pytest.FixtureRequest, server: Server, tenant: str) -> Iterator[tuple[Party, Party]]:
    """Return the data's owner and an unauthorized caller."""
    mine, theirs = STRANGERS[request.param](server, tenant)
    with _party(server, *mine) as owner, _party(server, *theirs) as stranger:
        yield owner, stranger


def _operations(party: Party) -> list[tuple[str, str, Any]]:
    """Return the method, path and example body of every documented operation."""
    paths = party.v1.get("/openapi.json").json()["paths"]
    found = []
    for path, methods in paths.items():
        for method, operation in methods.items():
            contents = operation.get("requestBody", {}).get("content", {})
            found.append((method.upper(), path, contents.get("application/json", {}).get("example")))
    return found


def test_guarantee_8_a_foreign_id_looks_like_an_unknown_id(parties: tuple[Party, Party]) -> None:
    """Another tenant's id and an unknown id produce the same 404 on every route, and nothing is changed."""
    owner, stranger = parties
    ids = _create_data(owner)
    before = _read_state(owner, ids)
    unknown_ids = {name: _make_unknown_id(value) for name, value in ids.items()} | {"sequence": "0"}
    tried = 0
    for method, route, body in _operations(owner):
        if "{" not in route or "{name}" in route:  # Names are scoped to the caller: see `_check_memories`.
            continue
        if route in PUBLIC_PATHS:
            continue
        if route == "/people/{user}/import":  # Imports accept any user name: see `test_foreign_credentials`.
            continue
        query = "?conversation=g&agent=a&user=i" if (method, route) == ("DELETE", "/messages/{id}") else ""
        if (method, route) == ("DELETE", "/events/{sequence}"):
            query = "?user=i&session=g"
        foreign = stranger.send(method, _path(route, ids) + query, body)
        unknown = stranger.send(method, _path(route, unknown_ids) + query, body)
        assert (foreign.status_code, unknown.status_code) == (404, 404), (method, route)
        assert foreign.json() == unknown.json(), (method, route)
        assert set(foreign.headers) == set(unknown.headers), (method, route)
        tried += 1
    assert tried >= 16
    assert _read_state(owner, ids) == before


def _make_unknown_id(identifier: str) -> str:
    """Return an unused id with the same format and slot."""
    return identifier[:-6] + uuid.uuid4().hex[:6]


def test_guarantee_8_routes_without_ids_leak_nothing_to_other_callers(
    parties: tuple[Party, Party], tenant: str
) -> None:
    """Covers lists, counts, filters, searches, the retention policy, and identical keys."""
    owner, stranger = parties
    ids = _create_data(owner)
    before = _read_state(owner, ids)
    routes = {
        (method, route) for method, route, _ in _operations(owner) if "{" not in route and route not in PUBLIC_PATHS
    }
    for path in ("/v1/memories", "/v1/messages"):
        for query in ("", "?$count=true", "?$top=0&$count=true", "?$filter=agentID eq 'a' and contains(content, 'tr')"):
            found = stranger.v1.get(path + query).json()
            assert found["value"] == [], path + query
            assert found.get("@odata.count", 0) == 0, path + query
        routes.remove(("GET", path))
    assert stranger.v1.post("/v1/memories/search", SEARCH).json() == {"value": []}
    routes.remove(("POST", "/v1/memories/search"))
    policy = stranger.v1.get("/v1/admin/retentionConfig").json()
    assert (policy["messageDays"], policy["createTimestamp"]) == (None, None)
    assert stranger.v1.patch("/v1/admin/retentionConfig", {"messageDays": 5}).status_code == 200
    routes -= {("GET", "/v1/admin/retentionConfig"), ("PATCH", "/v1/admin/retentionConfig")}
    routes -= _check_audits(stranger, ids, tenant) | _check_overviews(stranger, ids)
    routes -= _check_erasure(stranger, ids) | _check_publishing(stranger, ids)
    for query in ("", "?deduplicationKey=key"):
        assert stranger.v2.get(f"/api/v2/memory/{query}").json()["total"] == 0
    mine = stranger.v2.post("/api/v2/memory/new/", {"deduplicationKey": "key"})
    assert mine.status_code == 201
    assert mine.json()["memorySpaceId"] != ids["space"]
    routes -= {("GET", "/api/v2/memory/"), ("POST", "/api/v2/memory/new/")}
    assert "i" not in {person["user"] for person in stranger.v1.get("/people").json()["items"]}
    routes.remove(("GET", "/people"))
    routes -= _check_recall(owner, stranger) | _check_memories(stranger)
    for path, body in (("/v1/memories", MEMORY), ("/v1/messages", MESSAGE)):
        created = stranger.v1.post(path, {**body, "content": "mine"}).json()
        assert [item["id"] for item in stranger.v1.get(path).json()["value"]] == [created["id"]]
        routes.remove(("POST", path))
    assert stranger.v1.get("/sessions?user=i").json()["items"] == []
    for query in ("", "user=i", "type=found", "agent=assistant", "user=i&session=g"):
        for path in ("/events", "/events/count"):
            assert stranger.v1.get(f"{path}?{query}").json()["items"] == [], query
    routes.remove(("GET", "/events/count"))
    assert stranger.v1.post("/events", {"user": "i", "session": "g", "type": "mine"}).json()["sequence"] == 0
    batch = {"user": "i", "session": "g", "events": [{"type": "mine"}]}
    assert stranger.v1.post("/events/batch", batch).json()["items"][0]["sequence"] == 1
    routes -= {("GET", "/sessions"), ("GET", "/events"), ("POST", "/events"), ("POST", "/events/batch")}
    tool = {"name": "list_memories", "arguments": {}}
    tool_call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": tool}
    listed = stranger.v1.post("/mcp?user=i&agent=a", tool_call).json()["result"]["structuredContent"]
    assert {one["text"] for one in listed["memories"]} <= {"mine"}
    routes.remove(("POST", "/mcp"))
    routes -= {("POST", "/openai/v1/chat/completions"), ("GET", "/openai/v1/models")}  # see test_chat_route.py
    assert routes == {("GET", "/api/v2/version/")}, "a new route must be tried here"
    assert _read_state(owner, ids) == before


def _check_recall(owner: Party, stranger: Party) -> set[tuple[str, str]]:
    """Check that an unauthorized caller can neither recall nor undo the owner's message."""
    scope = {"agent": "a", "user": "i"}
    question, chat = scope | {"query": "treasure"}, scope | {"conversation": "g"}
    reads = {"/messages/search": question, "/context": question, "/undo/preview": chat}
    undone = stranger.v1.post("/undo", chat | {"until": datetime.now(UTC).isoformat()})
    assert undone.json()["changes"] == []
    for path, body in reads.items():
        field = "items" if body is question else "changes"
        assert owner.v1.post(path, body).json()[field], path
        assert stranger.v1.post(path, body).json()[field] == [], path
    assert owner.v1.post("/index", scope).json()["total"] > stranger.v1.post("/index", scope).json()["total"]
    secret = {"user": "i", "containing": "treasure"}
    ids = [item["id"] for item in owner.v1.post("/forget/preview", secret).json()["items"]]
    assert ids
    assert stranger.v1.post("/forget/preview", secret).json()["items"] == []
    assert set(stranger.v1.post("/forget", {"user": "i", "ids": ids}).json().values()) == {0}
    return {("POST", path) for path in (*reads, "/index", "/undo", "/forget/preview", "/forget")}


def _check_memories(stranger: Party) -> set[tuple[str, str]]:
    """Check that an unauthorized caller cannot find the owner's memories, but can reuse their keys."""
    assert stranger.v1.get("/memories").json() == {"items": [], "next": None}
    search = {"agent": "a", "user": "i", "query": "Where is the treasure?"}
    assert stranger.v1.post("/memories/search", search).json() == {"items": [], "missing": 0}
    new = {"agent": "a", "user": "i", "text": "mine", "key": "key", "expected": 0}
    mine = stranger.v1.post("/memories", new)
    assert mine.status_code == 201
    assert stranger.v1.delete(f"/memories/{mine.json()['id']}").status_code == 204
    (mine,) = stranger.v1.post("/memories/batch", {"memories": [new]}).json()["items"]
    assert stranger.v1.delete(f"/memories/{mine['id']}").status_code == 204
    messages_path = "/conversations/g/messages?agent=a&user=i"
    assert stranger.v1.get(messages_path).json()["items"] == []
    assert stranger.v1.get("/conversations?agent=a&user=i").json()["items"] == []
    assert stranger.v1.get("/memories/count").json() == {"count": 0}
    listed = {("GET", "/memories"), ("GET", "/memories/count"), ("POST", "/memories/search"), ("GET", "/conversations")}
    return {*listed, ("POST", "/memories"), ("POST", "/memories/batch")}


def _check_audits(stranger: Party, ids: dict[str, str], tenant: str) -> set[tuple[str, str]]:
    """Check that audits treat another tenant's ids like unknown ids."""
    moment = "as_of=2100-01-01T00:00:00Z"
    for path in ("/audit/history?", f"/audit/state?{moment}&"):
        for identifier in (ids["memory"], ids["message"]):
            unknown = _make_unknown_id(identifier)
            responses = [stranger.v1.get(f"{path}stream={one}") for one in (identifier, unknown)]
            assert responses[0].status_code == responses[1].status_code
            assert responses[0].text.replace(identifier, unknown) == responses[1].text
        responses = [stranger.v1.get(f"{path}agent={agent}&user=i") for agent in ("a", "never")]
        assert responses[0].text.replace('"a"', '"never"') == responses[1].text
    past = {"agent": "a", "user": "i", "query": "treasure", "as_of": "2100-01-01T00:00:00Z", "threshold": 0.0}
    assert "oak" not in stranger.v1.post("/audit/search", past).text
    assert "oak" not in stranger.v1.get("/audit/replay?user=i").text
    usage = stranger.v1.get("/audit/usage?limit=10000")
    tenants = {record["tenant"] for record in usage.json()["records"]}
    assert len(tenants) <= 1
    if tenants != {tenant}:  # An auditor of the space's own tenant may see its usage records.
        assert ids["session"] not in usage.text
        assert ids["space"] not in usage.text
    return {("POST", "/audit/search"), *(("GET", f"/audit/{name}") for name in ("history", "state", "replay", "usage"))}


def _check_overviews(stranger: Party, ids: dict[str, str]) -> set[tuple[str, str]]:
    """Check that the feed and the overviews omit other tenants' data."""
    paths = {f"/audit/{name}" for name in ("changes", "overview", "erasures", "principals")}
    for path in paths:
        shown = stranger.v1.get(path)
        assert shown.status_code == 200
        assert not [one for one in ("memory", "message") if ids[one] in shown.text], path
    return {("GET", path) for path in paths}


def _check_erasure(stranger: Party, ids: dict[str, str]) -> set[tuple[str, str]]:
    """Check that an admin can neither count nor erase another tenant's data."""
    counted = stranger.v1.post("/v1/admin/retentionConfig/preview", {"messageDays": 0, "memoryDays": 0}).json()
    assert {value for name, value in counted.items() if name != "asOf"} == {0}
    for kind in ("memory", "message"):
        bodies = [{"kind": kind, "id": one} for one in (ids[kind], _make_unknown_id(ids[kind]))]
        responses = [stranger.v1.post("/v1/admin/erasures", body) for body in bodies]
        assert [response.status_code for response in responses] == [404, 404]
        assert responses[0].json() == responses[1].json()
    owners = [{"kind": "owner", "agentID": agent, "invokerID": "i"} for agent in ("a", "never")]
    responses = [stranger.v1.post("/v1/admin/erasures", owner) for owner in owners]
    assert [response.status_code for response in responses] == [404, 404]
    assert responses[0].json() == responses[1].json()
    previews = [stranger.v1.post("/v1/admin/erasures/preview", owner).json() for owner in owners]
    previews += [stranger.v1.post("/v1/admin/erasures/preview", {"kind": "memory", "id": ids["memory"]}).json()]
    assert {preview.get(what, 0) for preview in previews for what in ("memories", "messages", "spaces")} == {0}
    routes = ("/v1/admin/retentionConfig/preview", "/v1/admin/erasures/preview", "/v1/admin/erasures")
    return {("POST", route) for route in routes}


def _check_publishing(stranger: Party, ids: dict[str, str]) -> set[tuple[str, str]]:
    """Check that a command gets the same rejection for another tenant's memory as for an unknown memory."""
    found = []
    for number, identifier in enumerate((ids["memory"], _make_unknown_id(ids["memory"]))):
        data = {"target": {"memory": identifier}, "parts": []}
        event = {
            "specversion": "1.0",
            "id": f"{number}",
            "source": "x",
            "type": "memory.delete-memory.v1",
            "data": data,
        }
        options = {"headers": {"Content-Type": "application/cloudevents+json", "Prefer": "wait=10"}}
        outcome = stranger.v1.send("POST", "/commands", event, **options).json()["outcome"]
        found.append({name: outcome[name] for name in ("status", "reason", "detail")})
    assert found[0] == found[1]
    assert found[0]["status"] == "rejected"
    return {("POST", "/commands")}


def test_guarantee_8_idempotency_keys_are_scoped_to_their_caller(parties: tuple[Party, Party]) -> None:
    owner, stranger = parties
    for path, body in (("/v1/memories", MEMORY), ("/v1/messages", MESSAGE), ("/api/v2/memory/new/", {})):
        first = owner.send("POST", path, body, headers={"Idempotency-Key": path})
        other = stranger.send("POST", path, body, headers={"Idempotency-Key": path})
        assert (first.status_code, other.status_code) == (201, 201)
        assert first.headers["mnemolog-command"] != other.headers["mnemolog-command"]
        assert first.json().get("id", first.json().get("memorySpaceId")) not in other.text


def test_guarantee_8_a_session_is_not_found_through_a_foreign_space(parties: tuple[Party, Party]) -> None:
    owner, stranger = parties
    ids = _create_data(owner)
    theirs = _create_data(stranger)
    for space, session in ((ids["space"], theirs["session"]), (theirs["space"], ids["session"])):
        for party in (owner, stranger):
            where = f"/api/v2/memory/{space}/sessions/{session}/"
            assert party.v2.get(where).status_code == 404
            assert party.v2.get(f"{where}events/").status_code == 404
            assert party.v2.patch(where, {"description": "x"}).status_code == 404
            event = {"body": {"content": "x"}, "emitter": {"type": "agent"}}
            assert party.v2.post(f"{where}events/", event).status_code == 404
