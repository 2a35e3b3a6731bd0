"""The `Usage` contract, run against the in-memory, embedded and Kafka adapters."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

import pytest

from mnemolog.domain.ports.usage import (
    LastUse,
    Usage,
    UsageFilter,
    UsageRecord,
    UsageScope,
    drop_queries,
    slot_of_scope,
)
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.ids import make_id
from mnemolog.workers.usage.kafka import KafkaUsage
from mnemolog.workers.usage.sqlite import SqliteUsage
from tests.support.doubles.usage import MemoryUsage

pytestmark = pytest.mark.contract
NOON = 1_795_003_200_000_000
SESSION = make_id(NOON, 77, bytes(32), 0)
ANN = UsageScope("bot", "ann")
T = TypeVar("T")
Opened = Callable[[], Usage]


@pytest.fixture(params=["memory", "sqlite", "kafka"])
def opened(request: pytest.FixtureRequest, tmp_path: Path) -> Opened:
    """Return a function that opens or reopens the same usage log."""
    match request.param:
        case "memory":
            one = MemoryUsage()
            return lambda: one
        case "sqlite":
            return lambda: SqliteUsage(tmp_path / "mnemolog.db")
        case _:
            topics = request.getfixturevalue("kafka").topics(4)
            return lambda: KafkaUsage(topics)


def used(n: int, scope: UsageScope = ANN, tenant: str = "acme", calls: int = 1, actor: str = "client/a") -> UsageRecord:
    """Return a record that begins `n` seconds after noon."""
    at = NOON + n * 1_000_000
    key = make_id(at, slot_of_scope(tenant, scope), n.to_bytes(32, "big"), 0)
    return UsageRecord(key, tenant, actor, "search", scope, at, at + calls, calls, 3 * calls)


def run(opened: Opened, work: Callable[[Usage], Awaitable[T]]) -> T:

    async def whole() -> T:
        usage = opened()
        try:
            return await work(usage)
        finally:
            await usage.close()

    return asyncio.run(whole())


def test_records_survive_reopening_and_the_newest_record_per_key_wins(opened: Opened) -> None:
    first, second = used(1), used(2, UsageScope(), calls=2)
    second = replace(second, queries=("what does Ann like ☕",))

    async def write(usage: Usage) -> None:
        await usage.write([second, first])
        await usage.write([replace(first, calls=9, last=first.last + 9)])

    run(opened, write)
    found = run(opened, lambda usage: usage.records(UsageFilter()))
    assert found == [replace(first, calls=9, last=first.last + 9), second]


def test_records_are_filtered_by_tenant_owner_stream_actor_and_time(opened: Opened) -> None:
    session = UsageScope(stream=f"session/{SESSION}")
    all_of_them = [
        used(1),
        used(2, UsageScope("bot", "bob")),
        used(3, UsageScope("bot")),
        used(4, session, actor="token/t"),
        used(5, tenant="bolt"),
        used(6),
    ]

    async def ask(usage: Usage) -> None:
        await usage.write(all_of_them)
        for wanted, expected in (
            (UsageFilter("acme"), [1, 2, 3, 4, 6]),
            (UsageFilter("acme", "bot", "ann"), [1, 6]),
            (UsageFilter("acme", invoker="bob"), [2]),
            (UsageFilter("acme", "bot"), [1, 2, 3, 6]),
            (UsageFilter(stream=SESSION), [4]),
            (UsageFilter(stream=f"acme/session/{SESSION}"), [4]),
            (UsageFilter(actor="token/t"), [4]),
            (UsageFilter("acme", since=used(2).first, before=used(4).first), [2, 3]),
            (UsageFilter("acme", "bot", "nobody"), []),
            (UsageFilter("acme", spared=frozenset({"ann"})), [2, 3, 4]),
        ):
            found = await usage.records(wanted)
            assert [(r.first - NOON) // 1_000_000 for r in found] == expected, wanted
            assert await usage.count(wanted) == len(expected)
        assert await usage.records(UsageFilter("acme"), 2) == [all_of_them[3], all_of_them[5]]

    run(opened, ask)


def test_remove_deletes_only_the_selected_records_and_is_idempotent(opened: Opened) -> None:

    async def remove(usage: Usage) -> None:
        await usage.write([used(n) for n in range(450)])
        await usage.write([used(1_000), used(1_001, UsageScope("bot", "bob"))])
        assert await usage.remove(UsageFilter("acme", "bot", "ann", before=used(450).first)) == 450
        assert await usage.remove(UsageFilter("acme", "bot", "ann", before=used(450).first)) == 0

    run(opened, remove)
    left = run(opened, lambda usage: usage.records(UsageFilter()))
    assert left == [used(1_000), used(1_001, UsageScope("bot", "bob"))]


def test_several_selections_are_removed_together(opened: Opened) -> None:
    records = [used(n, UsageScope("bot", f"user-{n}")) for n in range(12)]

    async def remove(usage: Usage) -> None:
        await usage.write(records)
        assert await usage.remove() == 0
        owners = [UsageFilter("acme", "bot", f"user-{n}") for n in range(6)]
        people = [UsageFilter("acme", invoker=f"user-{n}") for n in range(4, 9)]
        assert await usage.remove(*owners, *people) == 9
        assert await usage.records(UsageFilter()) == records[9:]

    run(opened, remove)


def test_queries_are_redacted_by_slot_and_the_counts_stay(opened: Opened) -> None:
    ann, later, bob = (
        replace(one, queries=("fever",)) for one in (used(1), used(5), used(2, UsageScope("bot", "bob")))
    )
    wanted = UsageFilter("acme", before=later.first, queries_in=slot_of_scope("acme", ANN))

    async def redact(usage: Usage) -> None:
        await usage.write([ann, bob, used(3), later])
        assert await usage.records(wanted) == [ann]
        assert await usage.redact(drop_queries, wanted) == 1
        assert await usage.redact(drop_queries, wanted) == 0

    run(opened, redact)
    assert run(opened, lambda usage: usage.records(UsageFilter())) == [used(1), bob, used(3), later]


def test_an_interrupted_redaction_loses_no_record(opened: Opened) -> None:
    records = [replace(used(n), queries=("fever",)) for n in range(120)]

    def die_late(record: UsageRecord) -> UsageRecord:
        if record == records[110]:
            raise InterruptedError
        return drop_queries(record)

    run(opened, lambda usage: usage.write(records))
    with pytest.raises(InterruptedError):
        run(opened, lambda usage: usage.redact(die_late, UsageFilter("acme")))
    left = run(opened, lambda usage: usage.records(UsageFilter()))
    assert [drop_queries(record) for record in left] == [used(n) for n in range(120)]


def test_the_last_use_of_a_credential_is_kept(opened: Opened) -> None:
    """Last-use times are stored separately from usage records, so erasures do not remove them."""
    uses = [LastUse("acme", "token/a", NOON), LastUse("acme", "client/é", NOON), LastUse("bolt", "token/a", NOON)]

    async def work(usage: Usage) -> None:
        await usage.write_uses(uses)
        await usage.write([used(1)])
        await usage.write_uses([uses[0]._replace(at=NOON + 9)])
        assert await usage.count(UsageFilter()) == 1
        assert await usage.remove(UsageFilter()) == 1

    run(opened, work)
    assert set(run(opened, lambda usage: usage.uses())) == {uses[0]._replace(at=NOON + 9), *uses[1:]}


def test_removed_records_leave_no_byte_in_the_embedded_file(tmp_path: Path) -> None:
    """Closing the file checkpoints the write-ahead log."""
    file = tmp_path / "mnemolog.db"
    name = "a-name-nobody-has"

    async def work(usage: Usage) -> int:
        await usage.write([used(n, UsageScope("bot", name)) for n in range(300)])
        return await usage.remove(UsageFilter("acme", "bot", name))

    assert run(lambda: SqliteUsage(file), work) == 300
    left = b"".join(path.read_bytes() for path in tmp_path.iterdir())
    assert name.encode() not in left


def test_records_of_one_owner_or_session_are_found_without_scanning_the_tenant(tmp_path: Path) -> None:
    """An erasure blocks the log's thread while users wait, so it must use an index."""
    file, asked = tmp_path / "mnemolog.db", list[str]()
    session = UsageFilter("acme", stream=f"session/{SESSION}", before=NOON)

    async def work(usage: Usage) -> None:
        assert isinstance(usage, SqliteUsage)
        usage._database.set_trace_callback(asked.append)
        for wanted in (session, UsageFilter("acme", "bot", "ann", before=NOON), UsageFilter("acme", invoker="ann")):
            await usage.remove(wanted)
            await usage.count(wanted)
            await usage.records(wanted, 9)

    run(lambda: SqliteUsage(file), work)
    searches = [sql for sql in asked if "FROM usage" in sql]
    assert len(searches) == 9
    with closing(sqlite3.connect(file)) as database:
        for sql in searches:
            plan = " ".join(step[-1] for step in database.execute(f"EXPLAIN QUERY PLAN {sql}"))
            assert ("usage_stream (stream=?" if SESSION in sql else "usage_owner (tenant=? AND invoker=?") in plan, plan


def test_damaged_pages_of_the_embedded_file_raise_corrupt(tmp_path: Path) -> None:
    """The event log shares this database file, so corruption must stop the process."""
    file = tmp_path / "mnemolog.db"
    run(lambda: SqliteUsage(file), lambda usage: usage.write([used(n) for n in range(500)]))
    with file.open("r+b") as opened:  # skip the first pages, which are needed to open the file
        opened.seek(20 * 4_096)
        opened.write(b"?" * (file.stat().st_size - opened.tell()))
    usage = SqliteUsage(file)
    for work in (usage.records(UsageFilter("acme")), usage.remove(UsageFilter("acme"))):
        with pytest.raises(Corrupt, match="malformed"):
            asyncio.run(work)
    asyncio.run(usage.close())


def test_foreign_records_are_skipped_on_kafka(kafka: object) -> None:
    """The reader skips other programs' records, and the empty records that trigger compaction of idle partitions."""
    topics = kafka.topics(2)  # type: ignore[attr-defined]

    async def work(usage: Usage) -> None:
        assert isinstance(usage, KafkaUsage)
        await usage.append_empty_records()
        await usage._send([(0, b"\xff", b"no json"), (1, b"k", b"[]")])
        await usage.write([used(1)])
        await usage.append_empty_records()
        assert await usage.records(UsageFilter()) == [used(1)]

    run(lambda: KafkaUsage(topics), work)
