"""Follow a partition that another process owns, so that there is little to replay when taking it over.

1. The standby only reads the log, and gives its state to the sequencer that takes over in this process.
2. Each read begins with the last record of the previous read. If that record is gone, the log may have been truncated
   and grown again, so the state is rebuilt.
3. The standby saves as often as an owner, so an erasure reaches its snapshot just as soon.
4. It also saves when facts stop arriving. If the owner has failed, this save happens while the group detects the
   failure, and does not delay the takeover.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Sequence

from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.records import FactRecord, is_full_page
from mnemolog.workers.sequencer.loop import Replayed, save_if_due
from mnemolog.workers.sequencer.replay import fold, load_state
from mnemolog.workers.sequencer.state import Snapshot, State

_log = logging.getLogger(__name__)
_PAGE_FACTS = 1_000
_ROUND_PAGES = 20
"""The maximum number of pages per round. A standby that has not reached the end by then is considered behind."""
_IDLE_SECONDS = 2.0
"""Idle time before a save: longer than a planned handover, and shorter than a failed owner's session timeout."""


class Standby:
    """Follows one partition. Only one task may use an instance."""

    def __init__(
        self,
        log: Log,
        snapshot: Callable[[], Snapshot],
        partition: int,
        partitions: int = 1,
        on_page: Replayed = lambda *_: None,
        *,
        peek_end: Callable[[int], Awaitable[int]] | None = None,
    ) -> None:
        """`peek_end` is a cheaper `log.end` for polling, whose result may be old."""
        self._peek_end = peek_end or log.end
        self._log = log
        self._open = snapshot
        self._partition = partition
        self._partitions = partitions
        self._on_page = on_page
        self._state: State | None = None
        self._last_record: FactRecord | None = None
        self._reached_end = -1  # The end offset at the last full catch-up. -1 forces the next round to read.
        self._folded_at = time.monotonic()
        self.has_failed_to_save = False

    async def catch_up(self) -> bool:
        """Fold one round of facts, and return whether the end of the log was reached. Raises Unavailable."""
        self._save_if_due()  # An erasure must reach the file even if the log is idle or unavailable.
        end = await self._peek_end(self._partition)
        if end == self._reached_end:
            self._save_if_due(is_idle=time.monotonic() - self._folded_at > _IDLE_SECONDS)
            return True

        for _ in range(_ROUND_PAGES):
            state, records = await self._read_page()
            for record in records:
                fold(state, record)
            if records:
                self._last_record = records[-1]
                self._folded_at = time.monotonic()
            self._save_if_due()

            if not records or state.offset >= end - 1:  # The last offset may be a transaction marker.
                self._reached_end = end if not records or state.offset >= end else -1
                self._on_page(end, end)
                return True
            self._on_page(state.offset, end)
        return False

    def save(self) -> None:
        """Save new changes now. Call it before this standby is dropped."""
        if self._state and (self._state.unsaved or self._state.keeps_erased):
            self._state.save()

    def _save_if_due(self, *, is_idle: bool = False) -> None:
        if self._state and not save_if_due(self._state, self._partitions, is_idle=is_idle):
            self.has_failed_to_save = True

    async def hand_over(self) -> State:
        """Hand the state to a sequencer that has taken the partition. Later calls load it from the snapshot."""
        await self._log.end(self._partition)  # Refresh the end offset, so that later reads reach it.
        await self._read_from_last_record(1)  # Discard the state if the log was truncated.
        state = await self._load_state()
        self._state = self._last_record = None
        self._reached_end = -1
        return state

    async def _read_page(self) -> tuple[State, Sequence[FactRecord]]:
        """Read the next page of facts. The state is reset first if it no longer matches the log."""
        page = await self._read_from_last_record(_PAGE_FACTS)
        state = await self._load_state()
        if not page or (len(page) == 1 and is_full_page(page, _PAGE_FACTS)):  # A large record can fill a whole page.
            return state, await self._log.facts(self._partition, state.offset, _PAGE_FACTS)
        return state, page[1:]

    async def _read_from_last_record(self, limit: int) -> Sequence[FactRecord]:
        """Read a page starting at the last folded record.

        If that record is gone, clear the snapshot and return nothing.
        """
        if self._last_record is None:
            return ()
        page = await self._log.facts(self._partition, self._last_record.offset, limit)
        if not page:  # The read may have been old, so repeat it up to the confirmed end.
            await self._log.end(self._partition)
            page = await self._log.facts(self._partition, self._last_record.offset, limit)
        if page and page[0] == self._last_record:
            return page
        _log.warning("partition %d: a record that the standby had read is gone; replaying all facts", self._partition)
        self._open().clear()
        self._state = self._last_record = None
        return ()

    async def _load_state(self) -> State:
        """Return the state, loading and validating the snapshot if no record has been applied yet."""
        if self._state is None or self._last_record is None:
            self._state = await load_state(self._log, self._partition, self._open)
        return self._state
