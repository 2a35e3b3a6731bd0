"""A user is listed, shown, exported, held and erased over HTTP, on each runtime."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.sdk.servers import Server
from tests.support.sdk.wire import Http, bearer
from tests.support.waiting import until

pytestmark = pytest.mark.sdk


def test_an_admin_can_place_a_hold_without_seeing_the_data(program: Http, small_server: Server, tenant: str) -> None:
    program.post("/memories", {"user": "ann", "text": "Ann likes tea"})
    admin = small_server.operate("tokens", "create", "--tenant", tenant, "--role", "admin")
    with Http(small_server.url, bearer(admin["token"])) as http:
        held = http.send("PUT", "/people/ann/hold", {"reason": "case 7"}).json()
        assert (held.keys(), held["hold"]["reason"]) == ({"user", "hold"}, "case 7")
        assert program.delete("/people/ann").status_code == 409
        assert http.send("PUT", "/people/nobody/hold", {}).status_code == 404
        assert http.get("/people/ann").status_code == 403
        assert http.delete("/people/ann/hold").status_code == 204


@pytest.fixture
def program(small_server: Server, tenant: str) -> Iterator[Http]:
    """Return a client with access to all users of a tenant."""
    roles = [part for role in ("program", "auditor", "admin") for part in ("--role", role)]
    made = small_server.operate("tokens", "create", "--tenant", tenant, *roles)
    with Http(small_server.url, bearer(made["token"])) as http:
        yield http


def test_user_can_be_listed_exported_placed_on_hold_and_erased(program: Http) -> None:
    """Each operation covers all agents. A hold blocks the erasure until it is released."""
    for agent in ("planner", "support"):
        made = program.post("/memories", {"user": "ann", "agent": agent, "text": f"{agent}: Ann likes tea"})
        assert made.status_code == 201, made.text
    program.post("/conversations/c/messages", {"user": "ann", "messages": [{"role": "user", "text": "Ann speaks"}]})
    program.post("/memories", {"user": "bob", "text": "Bob likes coffee"})
    listed = {one["user"]: one["memories"] for one in program.get("/people").json()["items"]}
    assert listed == {"ann": 2, "bob": 1}
    shown = program.get("/people/ann").json()
    assert {one["agent"] for one in shown["agents"]} >= {"planner", "support"}
    assert program.send("PATCH", f"/memories/{made.json()['id']}", {"text": "Ann likes cocoa"}).is_success
    copy = program.get("/people/ann/export").text
    assert "Ann likes cocoa" in copy
    assert "support: Ann likes tea" in copy, "as it was before"
    assert "planner: Ann likes tea" in copy
    assert "Ann speaks" in copy
    assert "Bob" not in copy

    assert program.send("PUT", "/people/ann/hold", {"reason": "case 7"}).is_success
    assert program.delete("/people/ann").status_code == 409
    assert program.delete("/people/ann/hold").is_success
    erased = program.delete("/people/ann")
    assert erased.status_code == 202, erased.text
    assert program.get("/people/ann").status_code == 404
    assert [one["user"] for one in program.get("/people").json()["items"]] == ["bob"]
    assert program.get("/memories?user=ann").json()["items"] == []
    until(lambda: program.get(f"/audit/erasures/{erased.json()['id']}").json()["state"] in {"overwriting", "gone"}, 0.2)
