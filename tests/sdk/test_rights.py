"""Who may do what inside a tenant: each right on each route, and two persons who know nothing of each other.

The routes come from the server's own document, which says for each what docs/reference/routes.md is made from.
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
OTHERWISE: Mapping[tuple[str, str], Any] = {
    ("eraser", "/v1/admin/erasures"): TENANT,
    ("eraser", "/v1/admin/erasures/preview"): TENANT,
    ("admin", "/commands"): POLICY,
}
"""What a right is there for, where the document's example is another one's."""


@contextlib.contextmanager
def holder(server: Server, tenant: str, right: str, user: str = "ada") -> Iterator[Http]:
    """Return who has one right and no other; a person is `ada`, as in the document's examples."""
    of = ("--user", user) if right == "person" else ("--role", right)
    token = server.operate("tokens", "create", "--tenant", tenant, *of)["token"]
    with Http(server.url, {"Authorization": f"Bearer {token}"}) as http:
        yield http


def asked(http: Http) -> Iterator[tuple[str, str, dict[str, Any], Any, dict[str, str]]]:
    """Yield method, path, description, example and headers of every operation that wants to know who asks."""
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
    """A forbidden route is 403. The ids are made up, so an allowed route is usually 404."""
    nothing = make_id(0, 0, bytes(32), 0)
    refused, opened = [], []
    with holder(small_server, tenant, right) as http:
        for method, path, operation, example, headers in asked(http):
            rights = operation["x-mnemolog-rights"]
            where = path.replace("{sequence}", "0").replace("{user}", "ada")
            where = re.sub(r"{\w+}", nothing, where)
            body = OTHERWISE.get((right, path), example)
            status = http.send(method, where, body, headers=headers).status_code
            assert status != 401, (method, path)
            (opened if not rights or right in rights else refused).append((method, path, status))
    assert [one for one in opened if one[2] == 403] == []
    assert [one for one in refused if one[2] != 403] == []
    assert opened
    assert refused


def test_guarantee_8_two_persons_of_a_tenant_know_nothing_of_each_other(small_server: Server, tenant: str) -> None:
    """No API shows a user the other's data, in lists, counts, reads or searches. A program sees both."""
    with (
        holder(small_server, tenant, "person", "ann") as ann,
        holder(small_server, tenant, "person", "bob") as bob,
        holder(small_server, tenant, "program") as program,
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
        for method, path, operation, example, headers in asked(bob):
            if "person" not in operation["x-mnemolog-rights"]:
                continue
            named = path.format(**ids, id=message if "messages" in path else memory)
            if (method, path) == ("DELETE", "/messages/{id}"):
                named += "?conversation=g&agent=a"
            if (method, path) == ("DELETE", "/events/{sequence}"):
                named += "?session=g"
            if "{" in path:
                answer = bob.send(method, named, example, headers=headers)
                own = "{name}" in path  # everybody may use any name for a conversation of his own
                assert own or answer.status_code in {403, 404}, (method, path)
                assert "oak" not in answer.text
        for path in ("/memories", "/sessions", "/events", "/conversations/none/messages"):
            answer = bob.get(f"{path}?user=ann")
            assert answer.status_code in {403, 404} or answer.json()["items"] == []
        search = {"agentID": "a", "invokerID": "ann", "query": "The treasure", "threshold": 0.0}
        for who, count in ((ann, 1), (bob, 0), (program, 1)):
            for query in ("", "type=found", "agent=assistant"):
                assert len(who.get(f"/events?{query}").json()["items"]) == count, query
            for query in ("", "&$filter=invokerID eq 'ann'", "&$filter=agentID eq 'a'"):
                for kind in ("memories", "messages"):
                    assert who.get(f"/v1/{kind}?$count=true{query}").json()["@odata.count"] == count
            assert len(who.post("/v1/memories/search", search).json()["value"]) == count
            assert who.get("/api/v2/memory/").json()["total"] == 2 * count  # one is for named sessions
            owner = {"kind": "owner", "agentID": "a", "invokerID": "ann"}
            assert (who.post("/v1/admin/erasures/preview", owner).status_code == 200) is (count == 1)
        assert bob.post("/v1/memories", text).status_code == 403
        assert program.delete(f"/v1/memories({memory})").status_code == 204
        assert ann.get(f"/v1/memories({memory})").status_code == 404
        assert program.patch(f"/api/v2/memory/{space}/", {"description": "ash"}).json()["userId"] == "ann"
