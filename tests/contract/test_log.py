"""The `Log` contract, run against every adapter. Tests specific to the embedded file come last."""

from __future__ import annotations

import asyncio
import functools
import itertools
import random
import sqlite3
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from aiokafka import TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, RecordsToDelete

from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.errors import Corrupt, Fenced
from mnemolog.domain.values.records import (
    CONTROL_KEY,
    CommandRecord,
    DeadLetter,
    FactRecord,
    OutcomeRecord,
    Position,
    Transaction,
    is_full_page,
)
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.log.sqlite.checkpoint import open_on
from mnemolog.workers.log.sqlite.log import SqliteLog
from tests.support.brokers import Kafka
from tests.support.doubles.log import MemoryLog

pytestmark = pytest.mark.contract

NOON = 1_795_003_200_000_000
MIB = 1 << 20
STREAM = "acme/memory/1"


@dataclass
class Clock:
    """A clock that only advances when it is set."""

    now: int = NOON

    def __call__(self) -> int:
        return self.now


@dataclass
class Topics:
    """An adapter under test. `open` returns one process's handle, and `compact` simulates the log cleaner."""

    clock: Clock
    open: Callable[[], Awaitable[Any]]
    compact: Callable[[], None] = lambda: None
    expire: Callable[[Any, int], Awaitable[None]] | None = None
    holds: list[Any] = field(default_factory=list)
    remote: bool = False
    """Whether a broker controls timestamps, compaction and retention, and writes markers asynchronously."""

    async def outcome(self, log: Any, command: str) -> OutcomeRecord | None:
        """Return a command's newest outcome. Scan the topic if the log does not support lookups."""
        if not self.remote:
            found: OutcomeRecord | None = await log.outcome(0, command)
            return found
        for _ in range(3):  # another handle's commit becomes visible after a delay
            newest: list[OutcomeRecord] = [o for _, o in await log.outcomes(0, 0, 1_000) if o.key == command]
            if newest:
                return newest[-1]
        return None

    async def ends(self, log: Any, end: int) -> bool:
        """Return whether the facts end at `end`, ignoring markers. Wait if another handle committed them."""
        while (told := await log.end(0)) < end:
            assert self.remote
        return bool(told == end or (self.remote and told == end + 1))

    def needs(self, *, here: str) -> None:
        """Skip the test if this behaviour is up to the broker."""
        if self.remote:
            pytest.skip(here)


@pytest.fixture(params=["memory", "memory with holes", "sqlite", "kafka"])
def topics(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Topics]:
    """Yield empty topics for each adapter."""
    clock = Clock()
    if request.param == "kafka":
        yield _kafka(clock, request.getfixturevalue("kafka"))
        return
    if request.param == "sqlite":
        yield from _sqlite(clock, tmp_path / "mnemolog.db")
        return
    markers = itertools.cycle([0, 2, 1]) if "holes" in request.param else itertools.repeat(0)
    first = MemoryLog(clock, marker=lambda: next(markers))

    async def again() -> MemoryLog:
        return first.again()

    async def expire(log: MemoryLog, below: int) -> None:
        log.expire(0, below)

    yield Topics(clock, again, lambda: first.compact(0), expire)


def _sqlite(clock: Clock, path: Path) -> Iterator[Topics]:
    holds: list[SqliteLog] = []

    async def again() -> SqliteLog:
        holds.append(SqliteLog(path, clock))
        return holds[-1]

    async def expire(log: SqliteLog, below: int) -> None:
        (first,) = [record.time for record in await log.commands(0, below, 1)]
        await log.expire(first, 0)

    yield Topics(clock, again, expire=expire)
    for log in holds:
        asyncio.run(log.close())


def _kafka(clock: Clock, kafka: Kafka) -> Topics:
    cluster = kafka.topics()
    holds: list[KafkaLog] = []

    async def again() -> KafkaLog:
        holds.append(KafkaLog(cluster))
        await holds[-1].start()
        return holds[-1]

    async def expire(log: KafkaLog, below: int) -> None:
        admin = AIOKafkaAdminClient(bootstrap_servers=cluster.servers)
        await admin.start()
        at = TopicPartition(cluster.topic("memory.commands"), 0)
        await admin.delete_records({at: RecordsToDelete(before_offset=below)})
        await admin.close()

    return Topics(clock, again, expire=expire, holds=holds, remote=True)


def story(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run an async test in its own event loop."""

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        asyncio.run(told(*args, **kwargs))

    async def told(*args: Any, **kwargs: Any) -> None:
        try:
            await test(*args, **kwargs)
        finally:
            for hold in kwargs["topics"].holds if "topics" in kwargs else ():
                await hold.close()

    return run


def command(identifier: str, value: bytes = b"{}") -> CommandRecord:
    return CommandRecord("7", {"ce_id": identifier, "tenant": "acmé\n"}, value)


def fact(version: int, value: bytes | None = None, stream: str = STREAM) -> FactRecord:
    headers = {"stream": stream, "version": str(version), "actor": "ünï\u2028"}
    return FactRecord(f"{stream}@{version}", headers, f"value {version}".encode() if value is None else value)


def transaction(at: int = 1, **fields: Any) -> Transaction:
    """Return the transaction of a batch that ends before command `at`. Control records are off by default."""
    said: dict[str, Any] = {"position": Position(0, at), "last": f"c{at - 1}", "control": False, **fields}
    return Transaction(**said)


async def everything(log: Log, page: int = 1_000) -> list[FactRecord]:
    """Read all facts, page by page, as a projector does."""
    at = 0
    read: list[FactRecord] = []
    while records := await log.facts(0, at, page):
        assert len(records) <= page
        read.extend(records)
        at = records[-1].offset + 1
    return read


def rising(offsets: Sequence[int]) -> bool:
    return all(a < b for a, b in itertools.pairwise(offsets))


# ---- commands --------------------------------------------------------------------------------------------------------


@story
async def test_commands_are_read_back_unchanged_and_in_order_at_increasing_offsets(topics: Topics) -> None:
    log = await topics.open()
    said = [command("a", b"\x00\xff"), command("b", "ä".encode()), command("c")]
    offsets = [*await log.append(0, said[:2]), *await log.append(0, said[2:])]
    assert offsets[0] == 0
    assert rising(offsets)
    read = await log.commands(0, 0, 10)
    assert [(r.offset, r.key, r.headers, r.value) for r in read] == [
        (at, r.key, r.headers, r.value) for at, r in zip(offsets, said, strict=True)
    ]
    assert await log.append(0, []) == []


@story
async def test_reading_commands_respects_the_offset_and_limit(topics: Topics) -> None:
    """A read may start in the middle, in a gap or past the end."""
    log = await topics.open()
    offsets = [at for n in range(7) for at in await log.append(0, [command(f"c{n}")])]
    for start in range(offsets[-1] + 3):
        for limit in (1, 2, 100):
            wanted = [at for at in offsets if at >= start][:limit]
            assert [r.offset for r in await log.commands(0, start, limit)] == wanted


@story
async def test_bounds_are_the_first_retained_offset_and_the_next_offset(topics: Topics) -> None:
    log = await topics.open()
    assert await log.bounds(0) == (0, 0)
    (last,) = (await log.append(0, [command("a"), command("b")]))[1:]
    first, following = await log.bounds(0)
    assert first == 0
    assert following > last
    assert (await log.append(0, [command("c")]))[0] >= following


@story
async def test_commands_that_retention_removes_raise_the_lower_bound(topics: Topics) -> None:
    """Offsets are never reused, and the newest command is kept for comparison."""
    assert topics.expire is not None
    log = await topics.open()
    offsets = []
    for n in range(5):
        topics.clock.now += 10
        offsets += await log.append(0, [command(f"c{n}")])
    await topics.expire(log, offsets[3])
    first, following = await log.bounds(0)
    assert first == offsets[3]
    assert following > offsets[-1]
    assert [r.offset for r in await log.commands(0, 0, 10)] == offsets[3:]
    assert (await log.append(0, [command("later")]))[0] >= following


@story
async def test_timestamps_strictly_increase_even_if_the_clock_stops_or_goes_back(topics: Topics) -> None:
    topics.needs(here="a broker stamps times in whole milliseconds, and decide makes them rise")
    log = await topics.open()
    for step in (0, 0, -5_000_000, 17, -1, 1_000_000):
        topics.clock.now += step
        await log.append(0, [command("a"), command("b")])
    times = [r.time for r in await log.commands(0, 0, 100)]
    assert rising(times)
    assert times[0] == NOON
    topics.clock.now = times[-1] + 1_000
    await log.append(0, [command("a")])
    assert (await log.commands(0, 0, 100))[-1].time == times[-1] + 1_000


@pytest.mark.parametrize("what", ["commands", "facts"])
@story
async def test_a_read_of_large_records_stops_at_the_byte_limit(
    topics: Topics, what: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A reader needs memory for one page, not for the whole log."""
    monkeypatch.setattr("mnemolog.domain.values.records.READ_BYTES", MIB)
    log, values = await topics.open(), [bytes([n]) * 300_000 for n in range(12)]
    if what == "commands":
        await log.append(0, [command(f"c{n}", value) for n, value in enumerate(values)])
    else:
        await log.take(0)
        await log.commit(0, transaction(1, facts=tuple(fact(n, value) for n, value in enumerate(values))))
    for hold in (log, await topics.open()):
        at, read = 0, list[bytes]()
        while page := await getattr(hold, what)(0, at, 100):
            got = [record.value for record in page]
            assert is_full_page(page, 100) or got[-1] == values[-1]
            assert sum(map(len, got)) < 2 * MIB + 300_000  # a broker always returns whole batches
            read += got
            at = page[-1].offset + 1
        assert read == values


# ---- facts -----------------------------------------------------------------------------------------------------------


@story
async def test_facts_are_read_back_unchanged_in_order_and_below_the_end_offset(topics: Topics) -> None:
    log = await topics.open()
    await log.take(0)
    assert await log.end(0) == 0
    said = [fact(0, b"\x00\xff"), fact(1, "é".encode()), fact(0, b"", "acme/policy")]
    ends = [
        await log.commit(0, transaction(1, facts=tuple(said[:2]))),
        await log.commit(0, transaction(2, facts=tuple(said[2:]))),
    ]
    assert rising(ends)
    assert await topics.ends(log, ends[-1])
    read = await everything(log)
    assert [(r.key, r.headers, r.value) for r in read] == [(r.key, r.headers, r.value) for r in said]
    offsets = [r.offset for r in read]
    assert rising(offsets)
    assert offsets[1] < ends[0] <= offsets[2] < ends[1]


@story
async def test_reading_facts_respects_the_offset_and_limit(topics: Topics) -> None:
    log = await topics.open()
    await log.take(0)
    for n in range(9):
        await log.commit(0, transaction(n + 1, facts=(fact(2 * n), fact(2 * n + 1))))
    whole = await everything(log)
    assert [r.key for r in whole] == [f"{STREAM}@{n}" for n in range(18)]
    for page in (1, 2, 3, 17):
        assert await everything(log, page) == whole
    assert await log.facts(0, await log.end(0), 10) == []


@story
async def test_guarantee_7_a_tombstone_removes_every_earlier_value_and_leaves_a_null_record(topics: Topics) -> None:
    """After compaction, other facts keep their offsets and bytes."""
    topics.needs(here="a broker's cleaner runs when it will")
    log = await topics.open()
    await log.take(0)
    await log.commit(0, transaction(1, facts=(fact(0, b"secret"), fact(1, b"kept"))))
    kept = (await everything(log))[1]
    erased = fact(2, b"erased")
    await log.commit(0, transaction(2, facts=(erased,), tombstones=(f"{STREAM}@0",)))
    read = await everything(log)
    assert [r.key for r in read][-2:] == [f"{STREAM}@2", f"{STREAM}@0"]
    topics.compact()
    read = await everything(log)
    assert read[0] == kept
    assert [(r.key, r.value) for r in read[1:]] == [(f"{STREAM}@2", b"erased"), (f"{STREAM}@0", None)]
    assert await log.end(0) > read[-1].offset


@story
async def test_guarantee_7_a_fact_and_its_tombstone_may_come_in_one_transaction(topics: Topics) -> None:
    """The tombstone is written after the fact that it removes."""
    topics.needs(here="a broker's cleaner runs when it will")
    log = await topics.open()
    await log.take(0)
    await log.commit(0, transaction(2, facts=(fact(0, b"secret"), fact(1)), tombstones=(f"{STREAM}@0",)))
    topics.compact()
    assert [(r.key, r.value) for r in await everything(log)] == [(f"{STREAM}@1", b"value 1"), (f"{STREAM}@0", None)]


@story
async def test_compaction_keeps_only_the_newest_control_record(topics: Topics) -> None:
    topics.needs(here="a broker's cleaner runs when it will")
    log = await topics.open()
    await log.take(0)
    await log.commit(0, transaction(3, control=True))
    await log.commit(0, transaction(4, facts=(fact(0),)))
    end = await log.commit(0, transaction(9, control=True))
    topics.compact()
    (control,) = [r for r in await everything(log) if r.key == CONTROL_KEY]
    assert Position.parse(control.headers["position"]) == Position(0, 9)
    assert control.headers["command"] == "c8"
    assert control.value is not None
    assert (await everything(log))[-1] == control
    assert control.offset < end == await log.end(0)


@story
async def test_no_control_record_is_written_unless_requested(topics: Topics) -> None:
    """Facts already record which commands have been decided, so control records are optional."""
    log = await topics.open()
    await log.take(0)
    await log.commit(0, transaction(1, facts=(fact(0),)))
    assert [r.key for r in await everything(log)] == [f"{STREAM}@0"]


# ---- outcomes, forgotten commands, dead letters ----------------------------------------------------------------------


@story
async def test_looking_up_a_command_returns_its_newest_outcome(topics: Topics) -> None:
    log = await topics.open()
    await log.take(0)
    first = (OutcomeRecord("a", b"1"), OutcomeRecord("b", b"2"), OutcomeRecord("a", b"3"))
    await log.commit(0, transaction(3, control=True, outcomes=first))
    assert await topics.outcome(log, "a") == OutcomeRecord("a", b"3")
    await log.commit(0, transaction(4, control=True, outcomes=(OutcomeRecord("a", b"4"),)))
    assert await topics.outcome(log, "a") == OutcomeRecord("a", b"4")
    assert await topics.outcome(log, "b") == OutcomeRecord("b", b"2")
    assert await topics.outcome(log, "c") is None


@story
async def test_guarantee_7_erasing_a_command_clears_only_its_value(topics: Topics) -> None:
    """The command's offset, headers and timestamp are kept, so that positions can still be compared."""
    topics.needs(here="Kafka forgets commands by retention")
    log = await topics.open()
    await log.take(0)
    await log.append(0, [command("a", b"secret"), command("b", b"kept"), command("a", b"secret again")])
    before = await log.commands(0, 0, 10)
    erasure = transaction(before[-1].offset + 1, facts=(fact(1),), tombstones=(f"{STREAM}@0",), forget=("a",))
    await log.commit(0, erasure)
    after = await log.commands(0, 0, 10)
    assert [r.value for r in after] == [None, b"kept", None]
    assert [(r.offset, r.key, r.headers, r.time) for r in after] == [
        (r.offset, r.key, r.headers, r.time) for r in before
    ]


@story
async def test_guarantee_2_undecided_command_is_not_erased(topics: Topics) -> None:
    """A retry that is queued behind the erasure of the original command still needs an outcome."""
    topics.needs(here="Kafka forgets commands by retention")
    log = await topics.open()
    await log.take(0)
    first, second = await log.append(0, [command("a", b"secret"), command("a", b"secret")])
    await log.commit(0, transaction(second, facts=(fact(1),), tombstones=(f"{STREAM}@0",), forget=("a",)))
    values = {r.offset: r.value for r in await log.commands(0, 0, 10)}
    assert values == {first: None, second: b"secret"}


@pytest.mark.parametrize("topics", ["sqlite"], indirect=True)
@story
async def test_guarantee_7_a_discard_clears_that_command_and_not_its_neighbours(topics: Topics) -> None:
    log = await topics.open()
    await log.take(0)
    offsets = await log.append(0, [command(name, name.encode()) for name in "abc"])
    await log.commit(0, transaction(offsets[-1] + 1, control=True, discard=(offsets[1],)))
    assert [record.value for record in await log.commands(0, 0, 10)] == [b"a", None, b"c"]


@story
async def test_a_transaction_with_duplicate_dead_letters_commits(topics: Topics) -> None:
    log = await topics.open()
    await log.take(0)
    letters = (DeadLetter("memory.commands@0@0:0", "unreadable"),)
    for at in (1, 2):
        await log.commit(0, transaction(at, control=True, dead_letters=letters))
    assert await log.end(0) > 0


# ---- all or nothing, and one writer ----------------------------------------------------------------------------------


class _Fault(DeadLetter):
    """A record that raises when read, to simulate a disk error."""

    def __getattribute__(self, name: str) -> Any:
        if name in {"key", "reason"}:
            message = "no space left"
            raise OSError(message)
        return super().__getattribute__(name)


@story
async def test_guarantee_2_a_commit_that_fails_in_the_middle_leaves_nothing(topics: Topics) -> None:
    """The same handle can still commit the next transaction."""
    log = await topics.open()
    await log.take(0)
    await log.append(0, [command("a", b"secret")])
    await log.commit(0, transaction(1, facts=(fact(0),), outcomes=(OutcomeRecord("a", b"1"),)))
    seen = (await everything(log), await log.end(0), await log.commands(0, 0, 10))
    broken = transaction(
        2,
        control=True,
        facts=(fact(1),),
        outcomes=(OutcomeRecord("a", b"2"), OutcomeRecord("b", b"2")),
        tombstones=(f"{STREAM}@0",),
        forget=("a",),
        dead_letters=(_Fault("k", "r"),),
    )
    with pytest.raises(OSError, match="no space left"):
        await log.commit(0, broken)
    topics.compact()
    assert (await everything(log), await log.end(0), await log.commands(0, 0, 10)) == seen
    assert await topics.outcome(log, "a") == OutcomeRecord("a", b"1")
    assert await topics.outcome(log, "b") is None
    await log.commit(0, transaction(2, facts=(fact(1),)))
    assert [r.key for r in await everything(log)] == [f"{STREAM}@0", f"{STREAM}@1"]


@story
async def test_guarantee_1_previous_partition_owner_is_fenced_and_changes_nothing(topics: Topics) -> None:
    """The previous owner of a partition cannot commit even an empty transaction."""
    old, new = await topics.open(), await topics.open()
    await old.take(0)
    await old.append(0, [command("a", b"kept")])
    await old.commit(0, transaction(1, facts=(fact(0),)))
    await new.take(0)
    whole = transaction(
        2,
        control=True,
        facts=(fact(1),),
        tombstones=(f"{STREAM}@0",),
        forget=("a",),
        outcomes=(OutcomeRecord("a", b"z"),),
    )
    for late in (whole, transaction(2)):
        with pytest.raises(Fenced):
            await old.commit(0, late)
    topics.compact()
    assert [r.key for r in await everything(new)] == [f"{STREAM}@0"]
    assert [r.value for r in await new.commands(0, 0, 9)] == [b"kept"]
    assert await topics.outcome(new, "a") is None
    await new.commit(0, transaction(2, facts=(fact(1),)))
    await old.take(0)  # take the partition back
    await old.commit(0, transaction(3, facts=(fact(2),)))
    with pytest.raises(Fenced):
        await new.commit(0, transaction(3, facts=(fact(2),)))


@story
async def test_guarantee_1_commit_without_owning_the_partition_is_fenced(topics: Topics) -> None:
    log = await topics.open()
    with pytest.raises(Fenced):
        await log.commit(0, transaction(1, facts=(fact(0),)))
    assert await log.end(0) == 0


@story
async def test_two_log_handles_see_each_others_commits(topics: Topics) -> None:
    here, there = await topics.open(), await topics.open()
    await here.append(0, [command("a")])
    await there.take(0)
    assert [r.headers["ce_id"] for r in await there.commands(0, 0, 10)] == ["a"]
    end = await there.commit(0, transaction(1, facts=(fact(0),), outcomes=(OutcomeRecord("a", b"1"),)))
    assert await topics.ends(here, end)
    assert await everything(here) == await everything(there)
    assert await topics.outcome(here, "a") == OutcomeRecord("a", b"1")


def test_partitions_are_independent() -> None:

    async def told() -> None:
        log = MemoryLog(Clock(), partitions=2)
        other = log.again()
        await log.take(0)
        await other.take(1)
        await log.append(1, [command("b")])
        assert await log.commands(0, 0, 9) == []
        await log.commit(0, transaction(1, facts=(fact(0),), outcomes=(OutcomeRecord("a", b"1"),)))
        assert await log.end(1) == 0
        assert await log.outcome(1, "a") is None
        with pytest.raises(Fenced):
            await log.commit(1, transaction(1))
        await other.commit(1, transaction(1, facts=(fact(0),)))

    asyncio.run(told())


# ---- the embedded file -----------------------------------------------------------------------------------------------


@story
async def test_guarantee_9_a_reopened_file_retains_everything(tmp_path: Path) -> None:
    """Timestamps keep increasing even if the clock was set back while the file was closed."""
    clock = Clock()
    log = SqliteLog(tmp_path / "m.db", clock)
    await log.take(0)
    await log.append(0, [command("a"), command("b")])
    await log.commit(0, transaction(2, facts=(fact(0), fact(1)), outcomes=(OutcomeRecord("a", b"1"),), control=True))
    seen = (await log.commands(0, 0, 9), await everything(log), await log.end(0), await log.bounds(0))
    await log.close()
    clock.now -= 1_000_000
    log = SqliteLog(tmp_path / "m.db", clock)
    assert (await log.commands(0, 0, 9), await everything(log), await log.end(0), await log.bounds(0)) == seen
    assert await log.outcome(0, "a") == OutcomeRecord("a", b"1")
    await log.append(0, [command("c")])
    assert rising([r.time for r in await log.commands(0, 0, 9)])
    with pytest.raises(Fenced):  # a new process must claim the partition before committing
        await log.commit(0, transaction(3, facts=(fact(2),)))
    await log.close()


@story
async def test_guarantee_1_offsets_are_not_reused_after_the_last_rows_are_deleted(tmp_path: Path) -> None:
    """Each commit replaces the control record, which is the last row."""
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.take(0)
    ends = [await log.commit(0, transaction(n, control=True)) for n in (1, 2, 3)]
    assert rising(ends)
    await log.close()
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.take(0)
    assert await log.commit(0, transaction(4, control=True)) > ends[-1]
    await log.close()


@story
async def test_a_page_is_read_by_primary_key_without_sorting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []

    def connected(*args: Any, **named: Any) -> sqlite3.Connection:
        database: sqlite3.Connection = named.pop("factory")(*args, **named)
        database.set_trace_callback(asked.append)
        return database

    monkeypatch.setattr("mnemolog.workers.log.sqlite.log.sqlite3.connect", connected)
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.facts(0, 0, 9)
    await log.commands(0, 0, 9)
    await log.outcomes(0, 0, 9)
    await log.close()
    paged = [sql for sql in asked if "LIMIT 9" in sql]
    assert len(paged) == 3
    with closing(sqlite3.Connection(tmp_path / "m.db")) as database:
        for sql in paged:
            plan = database.execute(f"EXPLAIN QUERY PLAN {sql}").fetchall()
            assert [step[-1] for step in plan] == [plan[0][-1]], plan
            assert "INTEGER PRIMARY KEY" in plan[0][-1]


@story
async def test_a_stream_is_found_by_its_name_or_its_id(tmp_path: Path) -> None:
    """`log show ID` works without a tenant, but must not match the suffix of another id."""
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.take(0)
    await log.commit(
        0, transaction(1, facts=(fact(0), fact(0, stream="acme/memory/11"), fact(1), fact(0, stream="b/memory/1")))
    )
    assert [r.key for r in await log.stream(STREAM)] == [f"{STREAM}@0", f"{STREAM}@1"]
    assert [r.key for r in await log.stream("1")] == [f"{STREAM}@0", f"{STREAM}@1", "b/memory/1@0"]
    assert await log.stream("acme") == []
    await log.close()


SECRETS = (b"tiny-secret", b"large-secret " * 40_000)


@pytest.mark.parametrize("secret", SECRETS, ids=["on one page", "on many pages"])
@story
async def test_guarantee_7_erased_data_is_removed_from_every_file_in_the_folder(tmp_path: Path, secret: bytes) -> None:
    """The database stays open, so this covers free pages and the write-ahead log."""
    log = SqliteLog(tmp_path / "m.db", Clock())
    reader = SqliteLog(tmp_path / "m.db", Clock())
    await log.take(0)
    for n in range(40):
        mine = n % 4 == 0
        await log.append(0, [command(f"c{n}", secret if mine else b"kept-text")])
        await log.commit(0, transaction(n + 1, facts=(fact(n, secret if mine else b"kept-text"),)))
    probe = secret[:11]
    assert occurrences(tmp_path, probe)
    assert len(await everything(reader)) == 40
    gone = [n for n in range(40) if n % 4 == 0]
    erasure = transaction(
        40,
        facts=(fact(40),),
        tombstones=tuple(f"{STREAM}@{n}" for n in gone),
        forget=tuple(f"c{n}" for n in gone),
    )
    await log.commit(0, erasure)
    assert await log.scrub()
    assert not occurrences(tmp_path, probe)
    assert occurrences(tmp_path, b"kept-text")
    assert len([r for r in await everything(reader) if r.value is not None]) == 31
    await log.close()
    await reader.close()
    assert not occurrences(tmp_path, probe)


@story
async def test_guarantee_7_scrub_returns_false_while_a_reader_blocks_it(tmp_path: Path) -> None:
    """An open read transaction may need the write-ahead log, so the caller must retry."""
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.take(0)
    await log.commit(0, transaction(1, facts=(fact(0, b"top-secret"),)))
    with closing(sqlite3.connect(tmp_path / "m.db", isolation_level=None)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT count(*) FROM facts").fetchone()
        await log.commit(0, transaction(2, facts=(fact(1),), tombstones=(f"{STREAM}@0",)))
        assert not await log.scrub()
        reader.execute("COMMIT")
        assert await log.scrub()
    assert not occurrences(tmp_path, b"top-secret")
    await log.close()


@story
async def test_guarantee_7_a_discarded_command_leaves_no_copy_even_without_a_rewrite(tmp_path: Path) -> None:
    """A discard does not trigger a rewrite, which is safe only if SQLite never moves command rows."""
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.take(0)
    draws = random.Random(1)
    repetitions = (2, 10, 30, 90, 900)  # sizes range from many rows per page to several pages per row
    for batch_size in (1, 3, 20, 200) * 3:
        values = [draws.choice([b"top-secret", b"kept-text"]) * draws.choice(repetitions) for _ in range(batch_size)]
        offsets = await log.append(0, [command(draws.randbytes(8).hex(), value) for value in values])
        rejected = tuple(offset for offset, value in zip(offsets, values, strict=True) if b"top-secret" in value)
        await log.commit(0, transaction(offsets[-1] + 1, discard=rejected))
    assert occurrences(tmp_path, b"top-secret") == ["m.db-wal"]

    assert await log.restart_wal()

    assert not occurrences(tmp_path, b"top-secret")
    assert occurrences(tmp_path, b"kept-text")
    await log.close()


def occurrences(folder: Path, text: bytes) -> list[str]:
    """Return the files in a folder that contain these bytes."""
    return [path.name for path in folder.iterdir() if text in path.read_bytes()]


@story
async def test_guarantee_9_retention_keeps_the_newest_command_and_drops_old_outcomes(tmp_path: Path) -> None:
    """The newest command is needed to validate positions in an idle log."""
    clock = Clock()
    log = SqliteLog(tmp_path / "m.db", clock)
    await log.take(0)
    await log.append(0, [command("a"), command("b")])
    await log.commit(0, transaction(2, control=True, outcomes=(OutcomeRecord("a", b"1"),)))
    await log.expire(clock.now + 1_000_000, clock.now + 1_000_000)
    assert [r.headers["ce_id"] for r in await log.commands(0, 0, 9)] == ["b"]
    assert await log.bounds(0) == (1, 2)
    assert await log.outcome(0, "a") is None
    await log.close()


@story
async def test_retention_cost_does_not_grow_with_the_number_of_retained_commands(tmp_path: Path) -> None:
    """Retention blocks writes, so it reads only the first command and outcome if nothing is due."""
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.take(0)
    costs = []
    for _ in range(2):
        await log.append(0, [command(f"c{n}") for n in range(500)])
        outcomes = tuple(OutcomeRecord(f"c{n}", b"1") for n in range(500))
        await log.commit(0, transaction(500, control=True, outcomes=outcomes))
        steps: list[None] = []
        log._quick.set_progress_handler(functools.partial(steps.append, None), 1)
        assert await log.expire(NOON, NOON)
        log._quick.set_progress_handler(None, 0)
        costs.append(len(steps))
    assert costs[0] == costs[1]
    await log.close()


@story
async def test_retention_stops_at_its_deadline_and_resumes_later(tmp_path: Path) -> None:
    """Lowering the retention setting may expire a week of commands at once."""
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.append(0, [command(f"c{n}") for n in range(500)])
    assert not await log.expire(NOON + 1_000_000, 0, seconds=0)
    first, following = await log.bounds(0)
    assert 0 < first < following - 1
    while not await log.expire(NOON + 1_000_000, 0, seconds=0.001):
        pass
    assert await log.bounds(0) == (following - 1, following)
    await log.close()


def test_a_foreign_or_newer_database_file_is_rejected_by_name(tmp_path: Path) -> None:
    noise = tmp_path / "noise.db"
    noise.write_bytes(b"this is no database at all" * 100)
    with pytest.raises(Corrupt, match=r"noise\.db cannot be read as a mnemolog database"):
        SqliteLog(noise, Clock())
    assert noise.read_bytes() == b"this is no database at all" * 100
    later = tmp_path / "later.db"
    with closing(sqlite3.connect(later)) as database:
        database.execute("PRAGMA user_version=99")
    with pytest.raises(Corrupt, match=r"later\.db has format 99"):
        SqliteLog(later, Clock())


def test_guarantee_2_cached_records_equal_those_in_the_file(tmp_path: Path) -> None:
    """The cache lets the next reader in the same process avoid reading the file."""
    clock = Clock()
    log, other = SqliteLog(tmp_path / "m.db", clock), SqliteLog(tmp_path / "m.db", clock)

    async def told() -> None:
        await log.take(0)
        at = 0
        for n, left in enumerate(
            (
                transaction(1, facts=(fact(0), fact(1))),
                transaction(2, facts=(fact(2),), tombstones=(f"{STREAM}@0",)),
                transaction(3, facts=(fact(3), fact(4)), tombstones=(f"{STREAM}@4", f"{STREAM}@1"), control=True),
                transaction(4, facts=(fact(5), fact(6)), tombstones=(f"{STREAM}@5",)),
                transaction(5, control=True),
            )
        ):
            (offset,) = await log.append(0, [command(f"c{n}", b"\x00\xff")])
            assert await log.commands(0, offset, 9) == await other.commands(0, offset, 9) != []
            end = await log.commit(0, left)
            read = await log.facts(0, at, 9)
            assert read == await other.facts(0, at, 9) != []
            assert read == await log.facts(0, at, 9)
            at = end
        await log.close()
        await other.close()

    asyncio.run(told())


def test_a_rejected_database_file_is_not_left_open(tmp_path: Path) -> None:
    """The caller may move the file aside while it handles the error, which Windows refuses for an open file."""
    noise = tmp_path / "noise.db"
    noise.write_bytes(b"this is no database at all" * 100)
    with pytest.raises(Corrupt) as raised:
        SqliteLog(noise, Clock())
    assert not list(open_on(noise)), raised.value  # The error's traceback keeps the connection alive.


@story
async def test_guarantee_7_clearing_the_retry_of_an_erased_command_requests_a_rewrite(tmp_path: Path) -> None:
    """Its facts were erased earlier, so the transaction has no tombstone."""
    log = SqliteLog(tmp_path / "m.db", Clock())
    await log.take(0)
    await log.append(0, [command("retry", b"top-secret")])
    assert await log.scrub()
    assert not await log.copies()

    await log.commit(0, transaction(1, forget=("retry",)))

    assert await log.copies()
    await log.close()
