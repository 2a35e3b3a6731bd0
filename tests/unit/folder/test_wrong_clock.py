"""A wrong clock never gives a key two memories, and times that cannot be displayed are not stored."""

from __future__ import annotations

import asyncio
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid
from mnemolog.domain.codec import command_headers, command_value
from mnemolog.domain.events import cloud_event
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.times import DAY
from mnemolog.folder.sharing import missed_sweep
from mnemolog.process import clock
from mnemolog.server.data_folder import FolderFiles
from mnemolog.server.retention import leaps
from mnemolog.server.retention.leaps import LeapGuard
from mnemolog.settings.nightly import LastRunFile
from tests.support import sample_commands
from tests.support.clocks import pass_days
from tests.support.given import NOON

pytestmark = pytest.mark.unit

UNWRITABLE = ["0001-01-01T00:00:00+01:00", "9999-12-31T23:59:59-05:00"]


@pytest.fixture(autouse=True)
def _hashing_model(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


def add_with_clock_ahead(folder: Path, ahead: timedelta, text: str, **options: str) -> None:
    """Add a memory in a program whose clock is ahead."""
    real = time.time_ns
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: real() + int(ahead.total_seconds() * 1e9))
        patch.setattr(clock, "_clock", clock.SteadyClock())
        with Memory(folder) as memory:
            memory.add(text, **options)


@pytest.mark.parametrize("ahead", [timedelta(hours=1), timedelta(days=3)])
def test_after_the_clock_is_set_back_writes_and_reads_agree_on_what_has_expired(
    tmp_path: Path, ahead: timedelta
) -> None:
    """The log's time is past the expiry, but the clock is not. An audit must reach the same decisions."""
    add_with_clock_ahead(tmp_path, ahead, "Ann likes tea.", user="ann")
    expires = datetime.now(UTC) + timedelta(minutes=10)
    with Memory(tmp_path) as memory:
        first = memory.add("Room A", user="ann", key="room", expires=expires)
        assert memory.add("Room B", user="ann", key="room", expires=expires).id == first.id
        memory.update(first.id, text="Room C")
        assert [entry.text for entry in memory.list(user="ann", key="room")] == ["Room C"]
        memory.retire(first.id)
        assert memory.restore(first.id).expires == expires
    assert main(["audit", "verify", "--data", str(tmp_path)]) == 0


@pytest.mark.parametrize("ahead", [timedelta(hours=1), timedelta(days=3)])
def test_an_expired_and_replaced_memory_stays_expired_after_the_clock_is_corrected(
    tmp_path: Path, ahead: timedelta, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The memory expired under the wrong clock, but the retention worker had not yet run."""
    monkeypatch.setattr("mnemolog.server.retention.loop.RetentionLoop.run", lambda _: asyncio.sleep(0))
    with Memory(tmp_path) as memory:
        memory.add("Room A", user="ann", key="room", expires=datetime.now(UTC) + timedelta(minutes=10))
    add_with_clock_ahead(tmp_path, ahead, "Room B", user="ann", key="room")
    with Memory(tmp_path) as memory:
        assert [entry.text for entry in memory.list(user="ann")] == ["Room B"]


def test_messages_written_after_a_future_timestamp_are_all_found(tmp_path: Path) -> None:
    """Timestamps never decrease within a slot, so messages in different conversations can have the same one."""
    add_with_clock_ahead(tmp_path, timedelta(days=3), "Ann likes tea.", user="ann")
    with Memory(tmp_path) as memory:
        for number in range(20):
            memory.conversation(f"chat {number}", user="ann").add("user", f"My locker is number{number}x.")
            assert memory.search_messages(f"number{number}x", user="ann")[0].text.endswith(f"number{number}x.")


def test_a_time_outside_the_utc_range_is_rejected(tmp_path: Path) -> None:
    """An out-of-range time is still allowed as a search bound, because bounds are not stored."""
    with Memory(tmp_path) as memory:
        for created in UNWRITABLE:
            with pytest.raises(Invalid, match="years 1 and 9999"):
                memory.add("jazz", user="bob", created=created)
            with pytest.raises(Invalid, match="years 1 and 9999"):
                memory.conversation("monday", user="bob").add("user", "jazz", created=created)
        assert not memory.list()
        assert not memory.search_messages("jazz", user="bob", since=UNWRITABLE[0], until=UNWRITABLE[1])
        assert memory.add("jazz", user="bob", created=datetime.min).created.year == 1  # noqa: DTZ901 -- an unset date


@pytest.mark.parametrize("created", UNWRITABLE)
def test_a_published_event_with_an_unrepresentable_time_is_refused(created: str) -> None:
    """`POST /commands` and the inbox share this parsing code."""
    data = {"target": {"agent": "a", "invoker": "bob"}, "parts": [{"content": "jazz", "created": created}]}
    event = {"specversion": "1.0", "id": "1", "type": "memory.add-memory.v1", "source": "agent/a", "data": data}
    with pytest.raises(Malformed, match="years 1 and 9999"):
        cloud_event.read(event)


def test_unrepresentable_times_stored_by_an_earlier_release_are_readable(tmp_path: Path) -> None:
    """Unrepresentable times are shown as the earliest or latest possible time, and the log still verifies."""
    owner = {"agent": "assistant", "invoker": "bob"}
    slot = slot_of_command("local", "", sample_commands.add_memory("jazz", **owner))
    kinds = [
        ("memory.add-memory.v1", owner, {"content": "jazz"}),
        ("message.add-messages.v1", owner | {"group": "monday"}, {"role": "USER", "content": "jazz"}),
    ]
    records = [
        CommandRecord(
            str(slot),
            command_headers(f"{kind}{created}", kind, "local", "anonymous"),
            command_value(f"{kind[:7]}{created}".encode(), target, [part | {"created": created}]),
        )
        for created in UNWRITABLE
        for kind, target, part in kinds
    ]
    log = FolderFiles(tmp_path).log()
    asyncio.run(log.append(0, records))
    asyncio.run(log.close())
    with Memory(tmp_path) as memory:
        assert [entry.created.year for entry in memory.list()] == [1, 9999]
        assert [one.created.year for one in memory.conversation("monday", user="bob").messages()] == [1, 9999]
        assert len(memory.search("jazz", user="bob")) == 2
        assert memory.search_messages("jazz last week", user="bob")
        assert "jazz" in memory.context("jazz", user="bob").text
        assert memory.conversations(user="bob")
    for command in (["audit", "verify"], ["list"], ["people", "export", "bob"], ["people", "show", "bob"]):
        assert main([*command, "--data", str(tmp_path)]) == 0


@pytest.mark.parametrize("has_swept", [True, False])
def test_a_clock_that_leaps_ahead_erases_nothing_until_it_has_lasted_a_day(tmp_path: Path, has_swept: bool) -> None:
    def count_on(day: int) -> tuple[int, int]:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(missed_sweep, "CLOSING_SECONDS", 60)
            pass_days(patch, day)
            Memory(tmp_path).close()  # Closing waits for retention's first pass.
            with Memory(tmp_path) as memory:
                return len(memory.conversation("c", user="ann").messages()), memory.count(user="ann", retired=True)

    with Memory(tmp_path) as memory:
        memory.set_retention(message_days=90)
        memory.conversation("c", user="ann").add("user", "I like tea.")
        memory.retire(memory.add("Likes tea.", user="ann").id)
    if not has_swept:  # as after a restore, or on a worker with a new disk
        (tmp_path / "last-sweep").unlink()

    # The corrected clock on day 1 ends the first pause, so day 400 starts another.
    assert [count_on(day) for day in (365, 1, 400, 401)] == [(1, 1), (1, 1), (1, 1), (0, 0)]


@pytest.mark.parametrize(
    ("days", "trusted"),
    [
        pytest.param((365, 365.9, 366), [366], id="the leap lasts"),
        pytest.param((365, 1, 366, 367), [1, 367], id="it is corrected, and happens again"),
        pytest.param((3_650, 365, 365.9, 366), [366], id="a wrong clock is corrected after a long stop"),
    ],
)
def test_a_pause_after_a_leap_ends_after_one_day(tmp_path: Path, days: tuple[float, ...], trusted: list[int]) -> None:
    def is_trusted(day: float) -> bool:
        return LeapGuard(LastRunFile(tmp_path / "leap")).trusts(NOON + round(day * DAY), last_swept=NOON)

    assert [*filter(is_trusted, days)] == trusted


@pytest.mark.parametrize(("swept_day", "is_trusted"), [(0, False), (364, True)])
def test_a_write_after_a_leap_does_not_make_a_manual_sweep_trust_the_clock(tmp_path, swept_day, is_trusted):
    now = NOON + 365 * DAY
    LastRunFile(tmp_path / leaps.LAST_SWEEP).write(NOON + swept_day * DAY)

    async def read_log_time():
        return now

    assert asyncio.run(leaps.is_trusted(tmp_path, now, read_log_time)) == is_trusted
