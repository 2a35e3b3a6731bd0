"""Retention and erasure previews match the real result, with or without legal holds."""

import json

import pytest

from mnemolog import Memory
from tests.support.command_line import made
from tests.support.over_http import expect, open_app, open_session

pytestmark = [pytest.mark.unit, pytest.mark.parametrize("hold", [False, True], ids=["free", "held"])]
ERASURES = "/v1/admin/erasures"


def store_people(send, *, hold):
    """Store data for Ann and Bob, including a joint session in Bob's space. Return the ids of Ann's items."""
    for user, count in (("ann", 3), ("bob", 1)):
        for number in range(count):
            memory = expect(send("POST", "/memories", {"user": user, "text": f"Note {number}."}))
            body = {"user": user, "messages": [{"role": "user", "text": "Hello"}]}
            (message,) = expect(send("POST", "/conversations/chat/messages", body))["items"]
        if user == "ann":
            ids = {"memory": memory["id"], "message": message["id"]}
            expect(send("POST", f"/memories/{memory['id']}/retire"))
    ids["space"], ids["session"] = open_session(send, "ann")
    open_session(send, "bob")
    if hold:
        expect(send("PUT", "/people/ann/hold", {}))
    return ids


def count_stored(send):
    """Count stored items through the audit route, independently of previews."""
    rows = expect(send("GET", "/audit/state?as_of=2100-01-01"))["rows"]
    kinds = {"memories": "memory", "messages": "message", "spaces": "space", "sessions": "session"}
    return {plural: sum(row["kind"] == kind for row in rows) for plural, kind in kinds.items()}


def test_every_retention_preview_matches_what_the_sweep_deletes(run, data, hold):
    with open_app(data) as app:
        send = app.connect("acme")
        store_people(send, hold=hold)
        expect(send("POST", "/memories", {"user": "ann", "agent": "newer than the hold", "text": "Late."}))
        before = count_stored(send)
        previews = {
            "HTTP": expect(send("POST", "/v1/admin/retentionConfig/preview", {"memoryDays": 0, "messageDays": 0}))
        }
    with Memory(data, model="hashing") as memory:
        preview = memory.preview_retention(memory_days=0, message_days=0)
        assert (preview.held, memory.retention().updated) == (7 if hold else 0, None)
        previews["Memory"] = {"memories": preview.memories, "messages": preview.messages}
    days = ("--memory-days", "0", "--message-days", "0")
    previews["set --dry-run"] = made(run("retention", "set", *days, "--dry-run", "--json"))
    assert made(run("retention", "show", "--json"))["memory_days"] is None
    assert run("retention", "set", *days).code == 0
    with open_app(data) as app:
        previews["console"] = expect(app.connect("acme")("GET", "/audit/overview"))["nextSweep"]
    dry_run = made(run("retention", "sweep", "--dry-run", "--json"))
    previews["sweep --dry-run"] = {row["category"]: row["count"] for row in dry_run["records"]}

    sweep = json.loads(run("retention", "sweep", "--json").out)

    assert (sweep["records"], sweep["refused"]) == (dry_run["records"], dry_run["refused"])
    with open_app(data) as app:
        after = count_stored(app.connect("acme"))
    deleted = [before[category] - after[category] for category in ("memories", "messages")]
    assert deleted == ([1, 1] if hold else [5, 4])
    assert {way: [told["memories"], told["messages"]] for way, told in previews.items()} == dict.fromkeys(
        previews, deleted
    )


def test_an_erasure_preview_matches_what_is_erased(run, data, hold):
    kinds = ("memory", "message", "session", "space", "owner", "tenant")
    with open_app(data) as app:  # Each kind of erasure uses a separate tenant.
        ids = {kind: store_people(app.connect(kind), hold=hold).get(kind) for kind in kinds}
    dry_runs = {}
    for kind in kinds:
        names = (
            ["tenant"]
            if kind == "tenant"
            else ["--tenant", kind, *([ids[kind]] if ids[kind] else ["assistant", "ann"])]
        )
        dry_runs[kind] = run("erase", kind, *names, "--dry-run", "--json")
    with open_app(data) as app:
        for kind in kinds:
            send = app.connect(kind)
            target = {"agentID": "assistant", "invokerID": "ann"} if kind == "owner" else {"id": ids[kind]}
            before = count_stored(send)
            preview = expect(send("POST", f"{ERASURES}/preview", {"kind": kind, **target}))

            erased = send("POST", ERASURES, {"kind": kind, **target})

            assert erased.status_code == (409 if hold and kind != "tenant" else 202)
            assert preview.get("held") == (["ann"] if hold else None)
            taken = {plural: before[plural] - left for plural, left in count_stored(send).items() if plural in preview}
            assert any(taken.values()) == erased.is_success
            assert {plural: preview[plural] for plural in taken} == taken
            assert ("legal hold of ann" in dry_runs[kind].err) == hold
            would_go = json.loads(dry_runs[kind].out)["would_go"]
            assert sum(would_go.values()) - would_go.get("usage records", 0) == sum(taken.values())


def test_the_preview_of_a_persons_erasure_matches_what_remains(data, hold):
    with open_app(data) as app:
        send, bob = app.connect("acme"), app.connect("acme", "bob")
        store_people(send, hold=False)
        open_session(send, "ann", expect(bob("POST", "/api/v2/memory/new/", {}))["memorySpaceId"])
        open_session(bob, "bob")
        if hold:
            expect(send("PUT", "/people/ann/hold", {}))
        preview = expect(send("GET", "/people/bob/erasure"))
        erased = expect(send("DELETE", "/people/bob"))
    left = preview.get("left", dict.fromkeys(preview["found"], 0))
    assert (left, preview["held"], left["spaces"]) == (erased["left"], erased["held"], int(hold))
    assert {kind: count - left[kind] for kind, count in preview["found"].items()} == erased["erased"]


def test_a_held_memory_does_not_block_erasing_the_memories_listed_after_it(run, data, hold):
    with Memory(data, model="hashing") as memory:
        ids = [memory.add("Likes tea.", user=user).id for user in ("ann", "bob")]
    if hold:
        run("people", "hold", "ann")
    would_go = json.loads(run("erase", "memory", *ids, "--dry-run", "--json").out)["would_go"]
    assert run("erase", "memory", *ids).code == int(hold)
    with Memory(data, model="hashing") as memory:
        assert would_go == {"memory": len(ids) - len(memory.list())} == {"memory": 1 if hold else 2}
