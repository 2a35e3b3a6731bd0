"""Authorization within a tenant: each right on each route, and the isolation of users.

The routes come from the server's OpenAPI document, which lists the same rights as docs/reference/routes.md.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, get_args

import pytest

from mnemolog.domain.aggregates.access import Right
from mnemolog.domain.values.ids import make_id
from tests.support.sdk.servers import Server
from tests.support.sdk.wire import Http

pytestmark = pytest.mark.sdk
RIGHTS: tuple[Right, ...] = get_args(Right)
TENANT = {"kind": "tenant"}
POLICY = {"specversion": "1.0", "id": "p", "source": "x", "type": "policy.set-retention.v1"}
POLICY |= {"data": {"target": {}, "parts": [{"memory_days": 400}]}}
BODY_OVERRIDES: Mapping[tuple[str, str], Any] = {
    ("eraser", "/v1/admin/erasures"): TENANT,
    ("eraser", "/v1/admin/erasures/preview"): TENANT,
    ("admin", "/commands"): POLICY,
}
"""Request bodies for the cases in which the OpenAPI example needs a different right."""


@contextlib.contextmanager
def connect_with_right(server: Server, tenant: str, right: str, user: str = "ada") -> Iterator[Http]:
    """Yield a client with exactly one right. The default user matches the OpenAPI examples."""
    options = ("--user", user) if right == "person" else ("--role", right)
    token = server.operate("tokens", "create", "--tenant", tenant, *options)["token"]
    with Http(server.url, {"Authorization": f"Bearer {token}"}) as http:
        yield http


def list_protected_operations(http: Http) -> Iterator[tuple[str, str, dict[str, Any], Any, dict[str, str]]]:
    """Yield the method, path, description, example and headers of each operation that requires authentication."""
    for path, methods in http.get("/openapi.json").json()["paths"].items():
        for method, operation in methods.items():
            if "security" in operation:
                contents = operation.get("requestBody", {}).get("content", {})
                media, content = next(iter(contents.items()), ("application/json", {}))
                example = json.loads(json.dumps(content.get("example")).replace('"ann"', '"ada"'))
                yield method.upper(), path, operation, example, {"Content-Type": media}


@pytest.mark.parametrize("right", RIGHTS)
def test_guarantee_8_each_right_allows_exactly_its_documented_routes(
    right: Right, small_server: Server, tenant: str
) -> None:
    """Forbidden routes return 403. The ids are made up, so allowed routes usually return 404."""
    unknown_id = make_id(0, 0, bytes(32), 0)
    refused, allowed = [], []
    with connect_with_right(small_server, tenant, right) as http:
        for method, path, operation, example, headers in list_protected_operations(http):
            rights = operation["x-mnemolog-rights"]
            url = path.replace("{sequence}", "0").replace("{user}", "ada")
            url = re.sub(r"{\w+}", unknown_id, url)
            body = BODY_OVERRIDES.get((right, path), example)
            status = http.send(method, url, body, headers=headers).status_code
            assert status != 401, (method, path)
            (allowed if not rights or right in rights else refused).append((method, path, status))
    assert [result for result in allowed if result[2] == 403] == []
    assert [result for result in refused if result[2] != 403] == []
    assert allowed
    assert refused


def test_guarantee_8_two_users_of_a_tenant_cannot_see_each_others_data(small_server: Server, tenant: str) -> None:
    """No API shows a user the other's data, in lists, counts, reads or searches. A program sees both."""
    with (
        connect_with_right(small_server, tenant, "person", "ann") as ann,
        connect_with_right(small_server, tenant, "person", "bob") as bob,
        connect_with_right(small_server, tenant, "program") as program,
    ):
        text = {"agentID": "a", "invokerID": "ann", "content": "The treasure is under the oak"}
        memory = ann.post("/v1/memories", text).json()["id"]
        message = ann.post("/v1/messages", text | {"messageGroup": "g", "role": "USER"}).json()["id"]
        space = ann.post("/api/v2/memory/new/", {"description": "oak"}).json()["memorySpaceId"]
        session = ann.post(f"/api/v2/memory/{space}/sessions/", {"participants": ["ann"]}).json()["id"]
        event = {"body": {"content": "the oak"}, "emitter": {"type": "user", "id": "ann"}}
        ann.post(f"/api/v2/memory/{space}/sessions/{session}/events/", event)
        assert ann.post("/events", {"session": "g", "type": "found", "body": event["body"]}).is_success
        ids = {"space": space, "session": session, "sequence": "0", "key": "none", "user": "ann", "name": "none"}
        for method, path, operation, example, headers in list_protected_operations(bob):
            if "person" not in operation["x-mnemolog-rights"]:
                continue
            url = path.format(**ids, id=message if "messages" in path else memory)
            if (method, path) == ("DELETE", "/messages/{id}"):
                url += "?conversation=g&agent=a"
            if (method, path) == ("DELETE", "/events/{sequence}"):
                url += "?session=g"
            if "{" in path:
                response = bob.send(method, url, example, headers=headers)
                is_by_name = "{name}" in path  # Conversation names are scoped per user.
                assert is_by_name or response.status_code in {403, 404}, (method, path)
                assert "oak" not in response.text
        for path in ("/memories", "/sessions", "/events", "/conversations/none/messages"):
            response = bob.get(f"{path}?user=ann")
            assert response.status_code in {403, 404} or response.json()["items"] == []
        search = {"agentID": "a", "invokerID": "ann", "query": "The treasure", "threshold": 0.0}
        for client, count in ((ann, 1), (bob, 0), (program, 1)):
            for query in ("", "type=found", "agent=assistant"):
                assert len(client.get(f"/events?{query}").json()["items"]) == count, query
            for query in ("", "&$filter=invokerID eq 'ann'", "&$filter=agentID eq 'a'"):
                for kind in ("memories", "messages"):
                    assert client.get(f"/v1/{kind}?$count=true{query}").json()["@odata.count"] == count
            assert len(client.post("/v1/memories/search", search).json()["value"]) == count
            assert client.get("/api/v2/memory/").json()["total"] == 2 * count  # an extra space holds the named sessions
            owner = {"kind": "owner", "agentID": "a", "invokerID": "ann"}
            assert (client.post("/v1/admin/erasures/preview", owner).status_code == 200) is (count == 1)
        assert bob.post("/v1/memories", text).status_code == 403
        assert program.delete(f"/v1/memories({memory})").status_code == 204
        assert ann.get(f"/v1/memories({memory})").status_code == 404
        assert program.patch(f"/api/v2/memory/{space}/", {"description": "ash"}).json()["userId"] == "ann"
