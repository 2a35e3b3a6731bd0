"""Large clock jumps are ignored, small corrections are followed, and a log that ran ahead recovers."""

from __future__ import annotations

import asyncio
import logging
from itertools import pairwise
from pathlib import Path

import pytest

from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.times import DAY, SECOND
from mnemolog.process import clock
from mnemolog.process.clock import SteadyClock, check_clock_against_log
from mnemolog.server.data_folder import FolderFiles, check_clock
from tests.support import sample_commands
from tests.support.clocks import set_clock

pytestmark = pytest.mark.unit
NOON = 1_797_595_200 * SECOND
YEAR = 365 * DAY


def test_a_clock_jump_is_logged_and_not_followed(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A change of less than a day counts as a correction."""
    shown, running = [NOON], [0]
    monkeypatch.setattr(clock.time, "time_ns", lambda: shown[0] * 1_000)
    monkeypatch.setattr(clock, "_read_uptime", lambda: running[0])
    steady = SteadyClock()
    for leap in (YEAR, -YEAR):
        shown[0] += leap
        running[0] += 5 * SECOND
        with caplog.at_level(logging.ERROR):
            assert steady.now() == NOON + running[0]
        shown[0] -= leap
    assert "has jumped from 2026-12-18T12:00:05" in caplog.text
    assert len(caplog.records) == 1  # again after a minute
    shown[0] = NOON + 3_600 * SECOND
    assert steady.now() == shown[0]
    shown[0], running[0] = shown[0] + 30 * DAY, running[0] + 30 * DAY  # the machine has slept
    assert steady.now() == shown[0]


def test_a_clock_far_from_the_logs_last_entry_is_reported() -> None:
    assert "the log is ahead of the clock" in check_clock_against_log(NOON, NOON + YEAR)
    assert "if the clock is ahead" in check_clock_against_log(NOON + YEAR, NOON)
    assert (
        check_clock_against_log(NOON, 0)
        == check_clock_against_log(NOON, NOON - 10 * DAY)
        == check_clock_against_log(NOON, NOON + 3_600 * SECOND)
        == ""
    )


def test_timestamps_return_to_the_clock_after_a_jump_into_the_future(
    data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """New entries use the system clock again. After a step back of only an hour, timestamps keep increasing."""
    at = [NOON]
    set_clock(monkeypatch, lambda: at[0])

    async def times() -> list[int]:
        log = FolderFiles(data).log()
        for number, moment in enumerate((NOON, NOON - 3_600 * SECOND, NOON + YEAR, NOON + SECOND, NOON + 2 * SECOND)):
            at[0] = moment
            command = sample_commands.add_memory(str(number))
            slot = slot_of_command("acme", str(number), command) or 0
            await log.append(0, [encode_command(Envelope(str(number), "acme", "client/x", slot, bytes(32), command))])
        found = [record.time for record in await log.commands(0, 0, 10)]
        await log.close()
        return found

    first, second, ahead, *back = asyncio.run(times())
    assert (first, second, ahead) == (NOON, NOON + 1, NOON + YEAR)
    assert back == [NOON + SECOND, NOON + 2 * SECOND]
    assert all(one < other for one, other in pairwise(back))


def test_a_clock_in_1970_is_rejected_and_one_behind_the_log_is_reported(
    data: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    at = [NOON]
    set_clock(monkeypatch, lambda: at[0])
    folder = FolderFiles(data)
    check_clock(folder)
    log = folder.log()
    command = sample_commands.add_memory("x")
    record = encode_command(Envelope("c", "acme", "client/x", 0, bytes(32), command))
    asyncio.run(log.append(0, [record]))
    asyncio.run(log.close())
    check_clock(folder)
    assert not caplog.records
    at[0] = NOON - YEAR
    check_clock(folder)
    assert "the log is ahead of the clock" in caplog.text
    at[0] = 5 * SECOND
    with pytest.raises(Unavailable, match="the machine's clock says 1970-01-01"):
        check_clock(folder)
