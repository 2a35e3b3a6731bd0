"""The gateway counts reads for the usage log in bounded memory, and auditors can see them."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

from mnemolog.domain.ports.usage import HOUR, UsageFilter, UsageRecord, UsageScope
from mnemolog.domain.values.ids import slot_in, slot_of
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.service.read_counter import Recorder
from tests.support.doubles.usage import MemoryUsage
from tests.support.gateway_fakes import API_TOKEN, NOW, Server, World, client_row, sha256, token_row

pytestmark = pytest.mark.unit
ANN = UsageScope("bot", "ann")


class Clock:
    """A clock that only advances when it is set."""

    now = NOW // HOUR * HOUR

    def __call__(self) -> int:
        return self.now


def a_recorder(clock: Clock | None = None, **options: Any) -> Recorder:
    """Return a recorder with deterministic random bytes."""
    given = iter(range(1 << 20))
    return Recorder(clock or Clock(), lambda n: next(given).to_bytes(n, "big"), **options)


def taken(recorder: Recorder) -> Sequence[UsageRecord]:
    """Take the changed records, and mark them as written."""
    found = recorder.take()
    recorder.mark_written()
    return found


# ---- the recorder ----------------------------------------------------------------------------------------------------


def test_the_last_use_of_a_credential_is_written_once_a_minute() -> None:
    """Pending last-use times are written at shutdown. A failed write is retried."""
    clock = Clock()
    recorder = a_recorder(clock)
    recorder.record_use("acme", "token/a")
    (first,) = recorder.take_uses()
    assert recorder.take_uses() == [first]
    recorder.mark_uses_written([first])
    clock.now += 59 * SECOND
    recorder.record_use("acme", "token/a")
    assert recorder.take_uses() == []
    assert recorder.take_uses(every=True) == [first._replace(at=clock.now)]
    clock.now += SECOND
    recorder.record_use("acme", "token/a")
    last = recorder.take_uses()
    assert last == [first._replace(at=clock.now)]
    recorder.mark_uses_written(last)
    assert recorder.take_uses(every=True) == []


def test_reads_of_one_kind_accumulate_in_one_record() -> None:
    """A different actor, action or scope gets its own record."""
    clock = Clock()
    recorder = a_recorder(clock)
    recorder.record_read("acme", "client/a", "search", ANN, 2)
    (before,) = taken(recorder)
    clock.now += 7
    recorder.record_read("acme", "client/a", "search", ANN, 3)
    (after,) = taken(recorder)
    assert (after.key, after.calls, after.found, after.last - after.first) == (before.key, 2, 5, 7)
    assert slot_in(after.key) == slot_of("acme", "bot", "ann")
    assert taken(recorder) == []
    recorder.record_read("acme", "client/b", "search", ANN, 0)
    recorder.record_read("acme", "client/a", "list", ANN, 0)
    recorder.record_read("acme", "client/a", "search", UsageScope(), 0)
    assert len({record.key for record in taken(recorder)} | {after.key}) == 4


def test_a_new_hour_begins_a_new_record() -> None:
    clock = Clock()
    recorder = a_recorder(clock)
    recorder.record_read("acme", "a", "read", ANN, 1)
    (old,) = taken(recorder)
    clock.now += HOUR
    recorder.record_read("acme", "a", "read", ANN, 1)
    (new,) = taken(recorder)
    assert (new.calls, new.key != old.key, new.first - old.first) == (1, True, HOUR)
    clock.now += HOUR
    recorder.record_read("acme", "a", "list", ANN, 1)
    taken(recorder)
    assert len(recorder._rolling) == 1


def test_the_read_counter_bounds_its_memory_and_counts_dropped_reads() -> None:
    """Written records are evicted oldest first. If all are unwritten, new reads are dropped."""
    recorder = a_recorder(most=3)
    for n in range(5):
        recorder.record_read("acme", f"a{n}", "read", ANN, 1)
    assert (recorder.recorded, recorder.dropped, len(recorder._rolling)) == (3, 2, 3)
    taken(recorder)
    recorder.record_read("acme", "a9", "read", ANN, 1)
    assert [record.actor for record in taken(recorder)] == ["a9"]
    assert (recorder.dropped, len(recorder._rolling)) == (2, 3)


def test_records_that_could_not_be_written_are_retried() -> None:
    recorder = a_recorder(most=1)
    recorder.record_read("acme", "a", "read", ANN, 1)
    recorder.take()
    recorder.record_read("acme", "b", "read", ANN, 1)
    recorder.put_back()
    recorder.record_read("acme", "a", "read", ANN, 1)
    (again,) = taken(recorder)
    assert (again.actor, again.calls, recorder.dropped) == ("a", 2, 1)


def test_query_texts_are_kept_only_if_configured() -> None:
    silent, telling = a_recorder(), a_recorder(queries=True)
    for recorder in (silent, telling):
        for n in (0, 0, *range(25)):
            recorder.record_read("acme", "a", "search", ANN, 1, f"query {n}")
    assert taken(silent)[0].queries == ()
    assert taken(telling)[0].queries == tuple(f"query {n}" for n in range(5, 25))


def test_erasure_discards_a_users_buffered_usage_records() -> None:
    recorder = a_recorder()
    recorder.record_read("acme", "a", "read", ANN, 1)
    recorder.record_read("acme", "a", "read", UsageScope("bot", "bob"), 1)
    recorder.forget(UsageFilter("acme", "bot", "ann"))
    assert [record.scope.invoker for record in taken(recorder)] == ["bob"]
    recorder.record_read("acme", "a", "read", ANN, 1)
    assert [record.calls for record in taken(recorder)] == [1]


# ---- the face --------------------------------------------------------------------------------------------------------


class Kept:
    """A server whose usage log is in memory."""

    def __init__(self, *roles: str) -> None:
        self.usage = MemoryUsage()
        self.recorder = a_recorder()
        world = World()
        world.clients_by_id = {"planner": [client_row(roles=list(roles), tenant="acme")]}
        world.tokens = {sha256(API_TOKEN): token_row("acme") | {"roles": list(roles)}}
        self.server = Server(world, recorder=self.recorder, usage=self.usage)

    def counted(self) -> list[tuple[str, UsageScope, int, int]]:
        """Write the records counted since the last call, and return their action, scope, calls and hits."""
        found = taken(self.recorder)
        asyncio.run(self.usage.write(found))
        return [(r.action, r.scope, r.calls, r.found) for r in sorted(found, key=lambda r: r.key)]


def test_reads_and_searches_of_memories_are_counted() -> None:
    """Reads are counted per owner. Writes and reads that find nothing are not counted."""
    kept = Kept()
    sap = kept.server.sap
    body = {"agentID": "bot", "invokerID": "ann", "content": "Ann likes tea"}
    memory = sap("POST", "/v1/memories", json=body).json()["id"]
    assert kept.counted() == []
    sap("GET", f"/v1/memories({memory})")
    sap("GET", f"/v1/memories({memory})")
    assert kept.counted() == [("read", ANN, 2, 2)]
    sap("GET", "/v1/memories", params={"$filter": "agentID eq 'bot' and invokerID eq 'ann'"})
    assert kept.counted() == [("list", ANN, 1, 1)]
    sap("GET", "/v1/memories", params={"$top": "0", "$count": "true"})
    assert kept.counted() == [("count", UsageScope(), 1, 1)]
    query = {"agentID": "bot", "invokerID": "ann", "query": "what does Ann drink", "threshold": 0.1}
    assert sap("POST", "/v1/memories/search", json=query).status_code == 200
    assert kept.counted() == [("search", ANN, 1, 1)]
    assert sap("GET", "/v1/memories(00000000-0000-8000-8000-000000000000)").status_code == 404
    assert kept.counted() == []


def test_every_audit_read_is_itself_counted() -> None:
    kept = Kept("auditor")
    sap = kept.server.sap
    for path, asked in (
        ("history", {"agent": "bot", "user": "ann"}),
        ("history", {"command": "c-1"}),
        ("state", {"as_of": to_text(NOW)}),
        ("usage", {}),
    ):
        assert sap("GET", f"/audit/{path}", params=asked).status_code == 200, path
    past = {"agent": "bot", "user": "ann", "query": "what was it", "as_of": to_text(NOW)}
    assert sap("POST", "/audit/search", json=past).status_code == 200
    found = {(action, scope): calls for action, scope, calls, _ in kept.counted()}
    assert found == {("audit", UsageScope()): 5}  # They found nothing, so no name is recorded.


def test_auditors_see_the_usage_of_their_tenant_only() -> None:
    kept = Kept("auditor")
    for tenant, invoker in (("acme", "ann"), ("acme", "bob"), ("bolt", "ann")):
        kept.recorder.record_read(tenant, "client/a", "search", UsageScope("bot", invoker), 3, "the text of a query")
    kept.counted()
    answer = kept.server.sap("GET", "/audit/usage").json()
    assert answer["total"] == 2
    assert {record["scope"]["invoker"] for record in answer["records"]} == {"ann", "bob"}
    assert {record["tenant"] for record in answer["records"]} == {"acme"}
    assert "the text of a query" not in str(answer)
    one = kept.server.sap("GET", "/audit/usage", params={"agent": "bot", "user": "ann"}).json()
    assert one["total"] == 1
    (record,) = one["records"]
    assert (record["actor"], record["action"], record["calls"], record["found"]) == ("client/a", "search", 1, 3)
    assert kept.server.sap("GET", "/audit/usage", params={"before": to_text(0)}).json()["total"] == 0
    limited = kept.server.sap("GET", "/audit/usage", params={"limit": "1"}).json()
    assert (len(limited["records"]), limited["total"]) == (1, 2)
    assert kept.server.sap("GET", "/audit/usage", params={"since": "yesterday"}).status_code == 400


def test_usage_needs_the_auditor_role() -> None:
    kept = Kept()
    assert kept.server.sap("GET", "/audit/usage").status_code == 403
    assert kept.recorder.recorded == 0


def test_any_response_with_contents_counts_as_a_read() -> None:
    """An empty update returns the whole space or session, and a preview reveals how much data there is."""
    recorder = a_recorder()
    server = Server(World(), recorder=recorder)
    space = server.api("POST", "memory/new/").json()["memorySpaceId"]
    body = {"participants": ["ada"], "lifecycleStrategies": []}
    session = server.api("POST", f"memory/{space}/sessions/", json=body).json()["id"]
    assert taken(recorder) == []
    assert server.api("PATCH", f"memory/{space}/", json={}).status_code == 200
    assert server.api("PATCH", f"memory/{space}/sessions/{session}/", json={}).status_code == 200
    owner = {"kind": "owner", "agentID": "a", "invokerID": "b"}
    assert server.sap("POST", "/v1/admin/erasures/preview", json=owner).status_code == 200
    assert server.sap("POST", "/v1/admin/retentionConfig/preview", json={"memoryDays": 1}).status_code == 200
    told = [(one.action, one.scope.stream, one.scope.agent) for one in taken(recorder)]
    assert sorted(told, key=str) == sorted(
        [
            ("read", f"space/{space}", None),
            ("read", f"session/{session}", None),
            ("count", None, None),  # Both previews found nothing, so they share a record without names.
        ],
        key=str,
    )


def test_a_gateway_without_erasure_notifications_never_rewrites_a_query() -> None:
    """Otherwise the next search would bring back the queries that were erased through another gateway."""
    recorder, written = a_recorder(queries=True, told_of_erasures=False), []
    for query in ("my fever", "is she gone?"):
        recorder.record_read("acme", "a", "search", ANN, 1, query)
        written += recorder.take()
        recorder.mark_written()
    assert [(record.scope, record.calls, record.queries) for record in written] == [
        (ANN, 1, ("my fever",)),
        (ANN, 1, ("is she gone?",)),
    ]
    assert written[0].key != written[1].key
