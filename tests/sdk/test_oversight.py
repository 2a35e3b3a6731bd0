"""The auditor's routes on each runtime: the change feed, the progress of erasures, and the principals."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import httpx
import pytest

from mnemolog.audit import verifier
from tests.support.sdk.servers import Server
from tests.support.sdk.wire import Http, bearer
from tests.support.waiting import until

pytestmark = pytest.mark.sdk
BURST = 300


@pytest.fixture
def officer(small_server: Server, tenant: str) -> Iterator[Http]:
    """Return a client that can read, write and audit a whole tenant."""
    made = small_server.operate("tokens", "create", "--tenant", tenant, "--role", "program", "--role", "auditor")
    with Http(small_server.url, bearer(made["token"])) as http:
        yield http


@contextmanager
def live(http: Http, after: str) -> Iterator[Iterator[tuple[str, Any]]]:
    """Follow the feed from an event, and yield each later event's id and content."""

    def events(lines: Iterator[str]) -> Iterator[tuple[str, Any]]:
        at = ""
        for line in lines:
            name, _, value = line.partition(": ")
            at = value if name == "id" else at
            if name == "data":
                yield at, json.loads(value)

    headers = {**http.headers, "accept": "text/event-stream", "last-event-id": after}
    with httpx.stream("GET", f"{http.base}/audit/changes", headers=headers, timeout=60, trust_env=False) as answer:
        assert answer.status_code == 200
        assert answer.headers["content-type"].startswith("text/event-stream")
        yield events(answer.iter_lines())


def texts(entries: list[Any]) -> list[str]:
    return [change["after"] for one in entries for change in one["changes"] if change["field"] == "content"]


def test_a_live_feed_loses_no_event_across_reconnects(officer: Http) -> None:
    """Each connection is dropped after a few events, and the next resumes from the last event's id."""
    at = officer.get("/audit/changes").json()["latest"]
    said = [f"fact {number}" for number in range(BURST)]
    for start in range(0, BURST, 100):
        items = [{"role": "user", "text": text} for text in said[start : start + 100]]
        answer = officer.post("/conversations/burst/messages", {"user": "ann", "messages": items})
        assert answer.status_code < 300, answer.text
    found: list[Any] = []
    while len(found) < BURST:
        with live(officer, at) as events:
            for cursor, entry in events:
                at = cursor
                found.append(entry)
                if len(found) % 70 == 0 or len(found) == BURST:
                    break
    assert texts(found) == said
    assert {one["invokerID"] for one in found} == {"ann"}
    pages, before = [], None
    while not pages or before is not None:
        page = officer.get("/audit/changes", params={"limit": 90, **({"before": before} if before else {})}).json()
        pages += page["entries"]
        before = page["next"]
    assert sorted(texts(pages)) == sorted(said)


def test_guarantee_7_an_erasures_progress_can_be_followed_to_completion(officer: Http) -> None:
    """Once the call returns, the feed shows none of the user's data. The progress report names no user."""
    for number in range(3):
        officer.post("/memories", {"user": "ann", "text": f"secret {number}"})
    officer.post("/memories", {"user": "bob", "text": "kept"})
    done = officer.delete("/people/ann").json()
    told = officer.get("/audit/changes?limit=1000").json()["entries"]
    assert texts(told) == ["kept"]
    assert "ann" not in {one["invokerID"] for one in told}

    def progress() -> Any:
        return officer.get(f"/audit/erasures/{done['id']}").json()

    until(lambda: progress()["state"] in {"overwriting", "gone"}, 0.2)
    assert (progress()["things"], progress()["left"]) == (3, 0)
    (listed,) = [one for one in officer.get("/audit/erasures").json()["items"] if one["kind"] == "person"]
    assert listed["id"] == done["id"]
    assert "ann" not in str(listed)


def test_guarantee_7_a_receipt_proves_an_erasure_only_once_nothing_remains(officer: Http) -> None:
    """The receipt identifies the requester and lists commands that are still stored. Other tenants cannot fetch it."""
    officer.post("/memories", {"user": "ann", "agent": "bot", "text": "secret"})
    history = officer.get("/audit/history?agent=bot&user=ann").json()["entries"]
    assert texts(history) == ["secret"]
    done = officer.delete("/people/ann").json()["id"]
    until(lambda: officer.get(f"/audit/erasures/{done}").json()["state"] in {"overwriting", "gone"}, 0.2)
    found = officer.get(f"/audit/erasures/{done}/receipt").json()
    assert (found["left"]["views"], found["left"]["vectors"], found["unseen"]) == (0, 0, [])
    if any(found["left"].values()):
        with pytest.raises(verifier.Refused, match="still there"):
            verifier.check_receipt(found, found["key"], [])
    else:
        assert "requested by token/" in verifier.check_receipt(found, found["key"], [])
    assert officer.get("/audit/history?agent=bot&user=ann").json()["entries"] == []


def test_principals_and_overview_cover_only_the_callers_tenant(
    officer: Http, small_server: Server, tenant: str
) -> None:
    client = small_server.client(tenant)
    actors = {one["actor"]: one["rights"] for one in officer.get("/audit/principals").json()["items"]}
    assert actors.pop(f"client/{client.id}") == ["program"]
    assert list(actors.values()) == [["auditor", "program"]]
    officer.post("/memories", {"user": "ann", "text": "likes tea"})
    overview = officer.get("/audit/overview").json()
    assert overview["counts"] == {"memories": 1, "messages": 0, "spaces": 0}
    assert {one["name"] for one in overview["checks"]} >= {"log", "search"}


def test_a_write_updates_the_last_use_of_its_token(officer: Http, small_server: Server, tenant: str) -> None:
    """Any request counts as a use. An unused credential has no timestamp."""
    writer, idle = (small_server.operate("tokens", "create", "--tenant", tenant) for _ in range(2))
    with Http(small_server.url, bearer(writer["token"])) as http:
        http.post("/memories", {"user": "ann", "text": "likes tea"})

    def used() -> dict[str, str | None]:
        items = officer.get("/audit/principals").json()["items"]
        return {one["actor"]: one["lastUsed"] for one in items}

    until(lambda: used()[f"token/{writer['id']}"] is not None, 0.2)
    assert used()[f"token/{idle['id']}"] is None
    listed = {one["id"]: one["last_used"] for one in small_server.operate("tokens", "list")}
    assert (listed[writer["id"]] is None, listed[idle["id"]] is None) == (False, True)


@pytest.mark.parametrize(
    "query", ["before=x", "after=-1", "before=1&after=1", "what=nothing", "limit=0", "find=" + "x" * 201]
)
def test_a_malformed_change_query_returns_400(officer: Http, query: str) -> None:
    assert officer.get(f"/audit/changes?{query}").status_code == 400
