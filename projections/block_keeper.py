"""Make the blocks of words that the views in Redis lack, beside a projector, so that searches only read.

1. The work is in Redis: a queue for each partition, which changes together with the rows (`block_scripts.py`). So a
   keeper that dies loses at most the block that it was making.
2. A process makes one block at a time. Partitions take turns, and so do the owners in a partition.
3. The projection comes first. A partition with a backlog of facts gets no blocks, a block is followed by a pause that
   is as long as its making, and no error here reaches the projector.
4. Redis is asked only after a projector has called `request`.
5. A store that is nearly full gets no blocks. Searches make the missing ones for themselves meanwhile.
"""

from __future__ import annotations

import asyncio
import logging
import time
import traceback
from collections.abc import Awaitable, Callable, Sequence

from mnemolog.domain.ports.storage import Span
from mnemolog.domain.values.errors import MnemologError
from mnemolog.projections.recall import message_table
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.projections.views.keys import find_searched_kind
from mnemolog.projections.words import owners
from mnemolog.projections.words.blocks import BlockShelf

_log = logging.getLogger(__name__)
_GATHER_SECONDS = 1.0
"""How long requests are gathered, so that a busy partition's queue is not read after every batch."""
_RETRY_SECONDS = 5.0
_ROOM_BYTES = 8 << 20
"""Enough for a block of long texts whose words all differ."""


class BlockKeeper:
    """Works off the queues of the partitions that one process projects."""

    def __init__(self, store: RedisStore, measure_room: Callable[[], Awaitable[float]] | None = None) -> None:
        """`measure_room` returns how many bytes the store can still take."""
        self._store = store
        self._measure_room = measure_room
        self._requests: dict[int, float] = {}
        """For each partition whose queue may have work, when it is to be read (`time.monotonic`)."""
        self._suspended: set[int] = set()
        self._requested = asyncio.Event()

    def request(self, partition: int) -> None:
        """Have a partition's queue worked off, because its views have changed."""
        self._suspended.discard(partition)
        self._requests.setdefault(partition, time.monotonic() + _GATHER_SECONDS)
        self._requested.set()

    def suspend(self, partition: int) -> None:
        """Begin no block of a partition until the next `request`."""
        self._suspended.add(partition)

    async def run(self) -> None:
        """Work on the requested partitions until cancelled."""
        while True:
            due_times = {
                partition: due for partition, due in self._requests.items() if partition not in self._suspended
            }
            if not due_times:
                self._requested.clear()
                await self._requested.wait()
                continue
            partition = min(due_times, key=due_times.__getitem__)
            if (seconds := due_times[partition] - time.monotonic()) > 0:
                await asyncio.sleep(min(seconds, _GATHER_SECONDS))
            else:
                await self._take_turn(partition)

    async def _take_turn(self, partition: int) -> None:
        """Make one block for the first index in a partition's queue, and plan the next turn unless it is empty."""
        del self._requests[partition]  # A request that comes from now on may concern what this turn does not see.
        if self._measure_room is not None and await self._measure_room() < _ROOM_BYTES:
            self._requests[partition] = time.monotonic() + _RETRY_SECONDS
            return
        start_time = time.monotonic()
        try:
            if (queue_head := await self._store.rotate_block_queue(partition)) is None:
                return
            is_made = await self._make_block(partition, *queue_head)
        except Exception as error:  # noqa: BLE001 -- a damaged row can cause any error, whose text may quote it
            _log.warning("partition %d: a block of the search index is not made: %s", partition, _describe(error))
            is_made = False
        end_time = time.monotonic()
        self._requests[partition] = end_time if is_made else end_time + _RETRY_SECONDS
        await asyncio.sleep(min(end_time - start_time, _RETRY_SECONDS))

    async def _make_block(self, partition: int, index: str, spans: Sequence[Span]) -> bool:
        is_memories = find_searched_kind(index) == "memories"
        make_fields = owners.make_block_fields if is_memories else message_table.make_block_fields
        return await BlockShelf(self._store, partition, index).store_missing_block(make_fields, spans)


def _describe(error: Exception) -> str:
    # The text of any other error may quote a person's row, so only its type and traceback are logged.
    if isinstance(error, MnemologError):
        return str(error)
    return f"{type(error).__name__}\n{''.join(traceback.format_tb(error.__traceback__))}"
