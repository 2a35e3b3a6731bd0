"""A data folder's usage log: shown by a command, swept by policy, and erased with its subjects."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path
from typing import Any

import pytest

from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.usage import HOUR, Usage, UsageFilter, UsageRecord, UsageScope, slot_of_scope
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.times import DAY, to_text
from mnemolog.process.clock import now
from mnemolog.server.data_folder import FolderFiles
from mnemolog.server.retention import usage_log as module
from mnemolog.server.retention.usage_log import FollowedOffsets, UsageEraser, UsageFlusher
from mnemolog.service.erasure.hiding import RecordHider
from mnemolog.service.read_counter import Recorder
from tests.support import sample_commands
from tests.support.command_line import Run, bring, facts, made
from tests.support.doubles.usage import MemoryUsage
from tests.support.files import find_files
from tests.support.given import NOON
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit
ANN, BOB = UsageScope("bot", "ann"), UsageScope("bot", "bob")
_SERIAL = iter(range(1 << 30))


def used(scope: UsageScope, at: int, actor: str = "client/a", tenant: str = "acme") -> UsageRecord:
    """Return a usage record that starts at the given time."""
    key = make_id(at, slot_of_scope(tenant, scope), next(_SERIAL).to_bytes(32, "big"), 0)
    return UsageRecord(key, tenant, actor, "search", scope, at, at, 3, 7)


def keep(data: Path, *records: UsageRecord) -> None:

    async def write() -> None:
        usage = FolderFiles(data).usage()
        await usage.write(records)
        await usage.close()

    asyncio.run(write())


def shown(run: Run, *options: str) -> list[dict[str, Any]]:
    """Return the command's output, excluding the records of its own earlier calls."""
    records = map(json.loads, run("audit", "usage", "--json", *options).out.splitlines())
    return [record for record in records if record["actor"] != "operator/cli"]


def decided(run: Run) -> None:
    """Decide the pending commands."""
    made(run("tokens", "create", "--tenant", "acme", "--user", f"u{next(_SERIAL)}", "--json"))


# ---- the command -----------------------------------------------------------------------------------------------------


def test_audit_usage_command_lists_and_filters_read_records(
    data: Path, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MNEMOLOG_USAGE", "off")  # otherwise each read would add a record
    decided(run)
    keep(data, used(ANN, NOON), used(BOB, NOON + DAY, "token/t"), used(UsageScope(), NOON + 2, tenant="bolt"))
    assert [row["first"] for row in shown(run)] == [to_text(NOON), to_text(NOON + 2), to_text(NOON + DAY)]
    assert [row["scope"] for row in shown(run, "--tenant", "acme", "--agent", "bot", "--user", "bob")] == [
        {"agent": "bot", "invoker": "bob"}
    ]
    assert [row["actor"] for row in shown(run, "--since", to_text(NOON + 1), "--tenant", "acme")] == ["token/t"]
    said = run("audit", "usage", "--limit", "1")
    assert said.out.endswith("acme  token/t  search of agent bot user bob: 3 calls, 7 found\n")
    assert said.err == "2 older records not shown; see --limit\n"
    assert run("audit", "usage", "--tenant", "nobody").code == 1
    assert run("audit", "usage", "--since", "once").code == 2
    assert run("audit", "usage", "--limit", "0").code == 2


def test_a_missing_folder_is_reported_and_not_created(data: Path, run: Run) -> None:
    said = run("audit", "usage")
    assert said.code == 1
    assert str(data) in said.err
    assert not data.exists()


# ---- retention -------------------------------------------------------------------------------------------------------


def test_a_sweep_deletes_usage_records_older_than_the_retention_period(data: Path, run: Run) -> None:
    decided(run)
    old, young = now() - 40 * DAY, now() - 20 * DAY
    keep(data, used(ANN, old), used(ANN, young), used(ANN, old, tenant="bolt"))
    assert run("retention", "sweep").out == "nothing was due\n"
    bring(data, sample_commands.set_retention(usage_log_days=30))
    decided(run)
    counted = made(run("retention", "sweep", "--dry-run", "--json"))["records"]
    assert counted == [{"tenant": "acme", "category": "usage records", "count": 1}]
    assert run("retention", "sweep").out == "acme: 1 usage record deleted\n"
    assert [(row["tenant"], row["first"]) for row in shown(run)] == [("bolt", to_text(old)), ("acme", to_text(young))]


def test_a_retention_of_zero_days_deletes_every_completed_hourly_record(data: Path, run: Run) -> None:
    """A record that can still be updated waits for the next sweep, or it would be written again."""
    decided(run)
    keep(data, used(ANN, now() - HOUR), used(ANN, now()))
    bring(data, sample_commands.set_retention(usage_log_days=0))
    decided(run)
    assert run("retention", "sweep", "--as-of", to_text(now() // HOUR * HOUR)).out == "acme: 1 usage record deleted\n"
    assert len(shown(run)) == 1


# ---- erasure ---------------------------------------------------------------------------------------------------------


def test_guarantee_7_erasing_an_owner_erases_its_usage_records(data: Path, run: Run) -> None:
    name = "a-name-nobody-else-has"
    bring(data, sample_commands.add_memory("likes tea", invoker=name))
    decided(run)
    keep(data, used(UsageScope("bot", name), NOON), used(BOB, NOON))
    would = made(run("erase", "owner", "bot", name, "--tenant", "acme", "--dry-run", "--json"))["would_go"]
    assert would == {"memories": 1, "messages": 0, "usage records": 1}
    assert run("erase", "owner", "bot", name, "--tenant", "acme").code == 0
    assert [row["scope"]["invoker"] for row in shown(run)] == ["bob"]
    assert not find_files(data, name.encode())


def test_guarantee_7_erasing_a_session_or_a_space_erases_its_usage_records(data: Path, run: Run) -> None:
    bring(data, sample_commands.create_space("u1"))
    decided(run)
    space = next(f.stream for f in map(decode_fact, facts(data)) if "/space/" in f.stream).rpartition("/")[2]
    bring(data, sample_commands.create_session(space))
    bring(data, sample_commands.create_session(space))
    decided(run)
    first, second = [f.subject for f in map(decode_fact, facts(data)) if "session-created" in f.payload.TYPE]
    keep(data, *(used(UsageScope(stream=name), NOON) for name in (f"session/{first}", f"session/{second}")))
    keep(data, used(UsageScope(stream=f"space/{space}"), NOON))
    assert run("erase", "session", first, "--tenant", "acme").code == 0
    assert {row["scope"]["stream"] for row in shown(run)} == {f"session/{second}", f"space/{space}"}
    assert run("erase", "space", space, "--tenant", "acme").code == 0
    assert shown(run) == []


def test_an_erased_tenant_leaves_only_counts_without_owners(data: Path, run: Run) -> None:
    """Other tenants' records are not affected."""
    decided(run)
    keep(data, used(UsageScope(), NOON), used(ANN, NOON), used(ANN, NOON, tenant="bolt"))
    assert "1 usage record erased" in run("erase", "tenant", "acme").out
    assert [(row["tenant"], len(row["scope"])) for row in shown(run)] == [("acme", 0), ("acme", 0), ("bolt", 2)]


def test_erasing_a_tenant_keeps_anonymous_read_counts_however_fast_the_eraser_is(
    data: Path, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    bring(data, sample_commands.add_memory("x", agent="bot", invoker="ann"))
    decided(run)
    keep(data, used(ANN, NOON))
    hide = RecordHider.hide

    async def hide_and_erase(people: RecordHider, *arguments: Any) -> Any:
        left = await hide(people, *arguments)
        usage = FolderFiles(data).usage()
        await usage.remove(UsageFilter("acme", "bot", "ann"))
        await usage.close()
        return left

    monkeypatch.setattr(RecordHider, "hide", hide_and_erase)
    assert "1 usage record erased" in run("erase", "tenant", "acme").out
    assert [(row["actor"], row["scope"]) for row in shown(run)] == [("client/a", {})]


class Followed:
    """A log with an erased owner, followed as on Kafka, where usage is recorded by other processes."""

    def __init__(self, tmp_path: Path) -> None:
        self.line = Pipeline(1, marker=lambda: 1)
        self.usage = MemoryUsage()
        self.places = FollowedOffsets(tmp_path / "places")
        self.now = 0

    def erasing(self) -> UsageEraser:
        """Return a new usage eraser, as another process would create it."""
        return UsageEraser(self.line.log, self.usage, self.places, clock=lambda: self.now)

    def erase(self) -> int:
        """Erase the owner, and return the time of the erasure."""
        self.line.say(sample_commands.add_memory("likes tea"), sample_commands.erase_owner())
        self.now = self.line.now
        return self.line.now

    async def count(self, **wanted: Any) -> int:
        return await self.usage.count(UsageFilter(**wanted))


def test_records_that_another_gateway_rewrites_are_removed_again(tmp_path: Path) -> None:
    """The removal is repeated once the record's hour is over. Reads made after the erasure are kept."""
    followed = Followed(tmp_path)
    erased = followed.erase()
    rolling, later = used(ANN, erased - 1), used(ANN, erased + 1)

    async def story() -> None:
        await followed.usage.write([rolling, later])
        erasing = followed.erasing()
        await erasing.step()
        assert await followed.count(before=erased) == 0
        for seconds in (10, 60):
            await followed.usage.write([rolling])  # a gateway flushes the record late
            followed.now = erased + seconds * 1_000_000
            await erasing.step()
            assert await followed.count(before=erased) == 0
        await followed.usage.write([rolling])  # a gateway that has not seen the erasure
        followed.now = erased + HOUR
        await erasing.step()
        assert await followed.count(before=erased) == 1
        followed.now += HOUR
        await erasing.step()
        assert [await followed.count(before=erased), await followed.count()] == [0, 1]

    asyncio.run(story())


def test_a_restarted_usage_eraser_repeats_its_pending_removals(tmp_path: Path) -> None:
    """The new process repeats the removal when it is due, and only then advances its offset."""
    followed = Followed(tmp_path)
    erased = followed.erase()
    rolling = used(ANN, erased - 1)

    async def story() -> None:
        await followed.usage.write([rolling])
        await followed.erasing().step()
        end = await followed.line.log.end(0)
        assert followed.places.read()[0] < end
        await followed.usage.write([rolling])
        followed.now += 2 * HOUR
        await followed.erasing().step()
        assert await followed.count() == 0
        assert followed.places.read() == {0: end}

    asyncio.run(story())


def test_the_usage_eraser_does_not_reread_an_idle_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a transaction marker follows the last fact that was read."""
    followed = Followed(tmp_path)
    followed.erase()

    async def story() -> None:
        await followed.usage.write([used(ANN, 0)])
        erasing = followed.erasing()
        await erasing.step()
        monkeypatch.setattr(followed.line.log, "facts", None)
        await erasing.step()

    asyncio.run(story())


def test_the_usage_eraser_starts_at_the_end_if_the_usage_log_is_empty(tmp_path: Path) -> None:
    """There is nothing to remove, however long the log is."""
    followed = Followed(tmp_path)
    followed.erase()

    async def story() -> None:
        await followed.erasing().step()
        assert followed.places.read() == {0: await followed.line.log.end(0)}

    asyncio.run(story())


# ---- writing ---------------------------------------------------------------------------------------------------------


class Stubborn(MemoryUsage):
    """A usage log that is temporarily unavailable."""

    def __init__(self) -> None:
        super().__init__()
        self.away = True
        self.written = asyncio.Event()

    async def write(self, records: Any) -> None:
        if self.away:
            self.away = False
            raise Unavailable("away")  # noqa: EM101 -- never shown
        await super().write(records)
        if records:
            self.written.set()


class Hanging(MemoryUsage):
    """A usage log whose writes hang."""

    async def write(self, records: Any) -> None:
        del records
        await asyncio.Event().wait()


def test_a_hanging_usage_log_does_not_block_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    """Unwritten records are dropped."""
    monkeypatch.setattr(module, "_SHUTDOWN_TIMEOUT_SECONDS", 0.01)
    recorder = Recorder(now, lambda n: next(_SERIAL).to_bytes(n, "big"))

    @asynccontextmanager
    async def opened() -> Any:
        yield Hanging()

    async def story() -> None:
        flushing = UsageFlusher(recorder, opened, pause=3_600)
        recorder.record_read("acme", "client/a", "read", ANN, 1)
        running = asyncio.create_task(flushing.run())
        await flushing.stop()
        async with asyncio.timeout(30):
            await running

    asyncio.run(story())
    assert len(recorder.take()) == 1


@pytest.mark.parametrize("recovers", [False, True])
def test_a_stop_during_a_periodic_flush_ends_it_or_writes_the_rest(monkeypatch, recovers):
    monkeypatch.setattr(module, "_SHUTDOWN_TIMEOUT_SECONDS", 30 if recovers else 0.01)
    recorder = Recorder(now, lambda n: next(_SERIAL).to_bytes(n, "big"))
    writing, available = asyncio.Event(), asyncio.Event()

    class Waiting(MemoryUsage):
        async def write(self, records):
            writing.set()
            await available.wait()
            await super().write(records)

    async def story():
        usage = Waiting()
        flusher = UsageFlusher(recorder, lambda: nullcontext(usage), pause=0.001)
        recorder.record_read("acme", "client/a", "read", ANN, 1)
        running = asyncio.create_task(flusher.run())
        await writing.wait()
        recorder.record_read("acme", "client/a", "list", ANN, 1)
        await flusher.stop()
        if recovers:
            available.set()
        async with asyncio.timeout(10):
            await running
        return await usage.count(UsageFilter())

    assert asyncio.run(story()) == (2 if recovers else 0)


def test_a_failed_flush_is_retried_and_the_rest_is_written_at_shutdown() -> None:
    usage, recorder = Stubborn(), Recorder(now, lambda n: next(_SERIAL).to_bytes(n, "big"))

    @asynccontextmanager
    async def opened() -> Any:
        yield usage

    async def story() -> Usage:
        flushing = UsageFlusher(recorder, opened, pause=0.001)
        recorder.record_read("acme", "client/a", "read", ANN, 1)
        running = asyncio.create_task(flushing.run())
        await usage.written.wait()
        recorder.record_read("acme", "client/a", "list", ANN, 1)
        await flushing.stop()
        await running
        return usage

    asyncio.run(story())
    assert asyncio.run(usage.count(UsageFilter())) == 2
    assert recorder.dropped == 0
