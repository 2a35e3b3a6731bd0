"""Pause retention for a day after the clock leaps far ahead.

When a process starts, it cannot tell whether the clock is wrong or the deployment was just stopped for a long time.
Erasing is permanent, so it waits a day to see whether the clock is corrected. Shorter gaps, such as a holiday, are
trusted.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Protocol

from mnemolog.domain.ports.checkpoints import read_last_record
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.times import DAY, from_text, to_text
from mnemolog.process.clock import LONG
from mnemolog.settings.nightly import LastRunFile

_log = logging.getLogger(__name__)
LAST_SWEEP, FIRST_SEEN = "last-sweep", "clock-leap"
"""The names of two files in the data folder.

One stores the time of the last nightly sweep, and the other the time when a clock jump was first seen.
"""
ReadLogTime = Callable[[], Awaitable[int | None]]


class _OwnLog(Log, Protocol):
    async def close(self) -> None: ...


class LeapGuard:
    """Remembers in a file when the clock was first seen far ahead, so that the pause survives restarts."""

    def __init__(self, first_seen: LastRunFile) -> None:
        self._first_seen = first_seen
        self._has_warned = False

    def trusts(self, now: int, last_swept: int) -> bool:
        """Return whether the clock can be trusted enough to erase expired data at `now`. Raises OSError."""
        first_seen = self._first_seen.read()
        if now - last_swept < LONG:
            if first_seen is not None:  # Clear the saved time, so that the next leap gets a full pause.
                self._first_seen.clear()
            self._has_warned = False
            return True

        if first_seen is None or first_seen > now:
            self._first_seen.write(first_seen := now)
        if now - first_seen >= DAY:
            return True

        if not self._has_warned:
            self._has_warned = True
            _log.warning(
                "retention last ran at %s, and the clock says %s. In case the clock is ahead, nothing is erased for its"
                " age before %s; if the clock is right, `mnemolog retention sweep` sweeps now",
                *map(to_text, (last_swept, now, first_seen + DAY)),
            )
        return False


async def is_trusted(data: Path, now: int, read_time: ReadLogTime) -> bool:
    """Return whether the clock can be trusted enough for a sweep outside the retention loop to run at `now`.

    Raises OSError or Unavailable.
    """
    last_swept = LastRunFile(data / LAST_SWEEP).read() or await read_time() or now
    return LeapGuard(LastRunFile(data / FIRST_SEEN)).trusts(now, last_swept)


async def read_log_time(open_log: Callable[[], _OwnLog], partitions: int) -> int | None:
    """Return the time of the newest fact (µs), or None if there is none. Raises Unavailable."""
    log = open_log()
    try:
        newest = [
            await read_last_record(log, partition, await log.end(partition), lambda record: "ce_time" in record.headers)
            for partition in range(partitions)
        ]
    finally:
        await log.close()
    return max((from_text(record.headers["ce_time"]) for record in newest if record), default=None)
