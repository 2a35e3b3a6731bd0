"""Build the missing word index blocks in Redis in the background, so that searches only have to read them.

1. Each partition has a work queue in Redis, which is updated together with the rows (`block_scripts.py`). So a keeper
   that dies loses at most the block that it was building.
2. A process builds one block at a time, round-robin over the partitions and over the owners in a partition.
3. Projection takes priority. Partitions with a backlog are skipped, the keeper sleeps for as long as each block took to
   build, and its errors never reach the projector.
4. Redis is polled only after a projector has called `request`.
5. No blocks are stored while the store is nearly full. Searches then build the missing blocks in memory.
"""

from __future__ import annotations

import asyncio
import logging
import time
import traceback
from collections.abc import Awaitable, Callable, Sequence

from mnemolog.domain.ports.storage import Span
from mnemolog.domain.values.errors import MnemologError
from mnemolog.projections.messages import table as message_table
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.projections.views.keys import find_searched_kind
from mnemolog.projections.words import owners
from mnemolog.projections.words.blocks import BlockStore

_log = logging.getLogger(__name__)
_GATHER_SECONDS = 1.0
"""How long to debounce requests, so that a busy partition's queue is not read after every batch."""
_RETRY_SECONDS = 5.0
_ROOM_BYTES = 8 << 20
"""The free space needed to store a worst-case block, in which every word is different."""


class BlockKeeper:
    """Processes the block queues of the partitions that this process projects."""

    def __init__(self, store: RedisStore, measure_room: Callable[[], Awaitable[float]] | None = None) -> None:
        """`measure_room` returns the store's free space in bytes."""
        self._store = store
        self._measure_room = measure_room
        self._requests: dict[int, float] = {}
        """Maps each partition that may have queued work to the monotonic time at which to check it."""
        self._suspended: set[int] = set()
        self._requested = asyncio.Event()

    def request(self, partition: int) -> None:
        """Schedule a partition's queue for processing, and resume it if suspended. Call this after its views change."""
        self._suspended.discard(partition)
        self._requests.setdefault(partition, time.monotonic() + _GATHER_SECONDS)
        self._requested.set()

    def suspend(self, partition: int) -> None:
        """Stop building blocks for a partition until the next `request`."""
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
        """Build one block for the first index in a partition's queue.

        Schedules another turn unless the queue is empty. The turn is postponed if the store is low on space.
        """
        # Remove the request first, so that a new one arriving during this turn is not lost.
        del self._requests[partition]
        if self._measure_room is not None and await self._measure_room() < _ROOM_BYTES:
            self._requests[partition] = time.monotonic() + _RETRY_SECONDS
            return

        start_time = time.monotonic()
        try:
            if (queue_head := await self._store.rotate_block_queue(partition)) is None:
                return
            is_made = await self._make_block(partition, *queue_head)
        except Exception as error:  # noqa: BLE001 -- a damaged row can raise any error
            _log.warning(
                "partition %d: could not build a block of the search index, so searches may be slower: %s",
                partition,
                _describe(error),
            )
            is_made = False

        end_time = time.monotonic()
        self._requests[partition] = end_time if is_made else end_time + _RETRY_SECONDS
        await asyncio.sleep(min(end_time - start_time, _RETRY_SECONDS))

    async def _make_block(self, partition: int, index: str, spans: Sequence[Span]) -> bool:
        is_memories = find_searched_kind(index) == "memories"
        make_fields = owners.make_block_fields if is_memories else message_table.make_block_fields
        return await BlockStore(self._store, partition, index).store_missing_block(make_fields, spans)


def _describe(error: Exception) -> str:
    # Other error messages may quote personal data, so only the type and traceback are logged.
    if isinstance(error, MnemologError):
        return str(error)
    return f"{type(error).__name__}\n{''.join(traceback.format_tb(error.__traceback__))}"
