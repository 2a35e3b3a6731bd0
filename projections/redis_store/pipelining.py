"""Pipeline the reads of a partition that start in the same event loop iteration, so that they share a round trip.

The first caller sends them all in order, so a single read needs no extra task or timer.

Without pipelining, four concurrent reads take 1.7 times as much of the client's CPU time, and 16 take three times.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store.link import Script, ScriptCall
from mnemolog.projections.redis_store.transport import RedisTransport

_MOST_READS = 16
"""Batches are kept small, because each read waits for all replies and a reply can be a megabyte."""


@dataclass(slots=True)
class _Batch:
    """A group of pipelined reads. If the sending task is cancelled, the batch ends without replies or an error."""

    calls: list[ScriptCall]
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    replies: Sequence[Any] = ()
    error: Unavailable | None = None


class ReadPipeline:
    """Runs the scripts that read the views. For use on one event loop."""

    def __init__(self, wire: RedisTransport) -> None:
        self._wire = wire
        self._open_batches: dict[str | bytes, _Batch] = {}
        """The batch that new reads can still join, keyed by the partition's checkpoint key."""

    async def run(self, script: Script, keys: Sequence[str | bytes], *arguments: str | bytes | int) -> Any:
        """Run a script whose first key is its partition's checkpoint, and return its reply. Raises Unavailable."""
        call = ScriptCall(script, keys, arguments)
        batch = self._open_batches.get(keys[0])
        if batch is None or len(batch.calls) == _MOST_READS:
            return await self._send_batch(call)

        place = len(batch.calls)
        batch.calls.append(call)
        await batch.ended.wait()

        if batch.error is not None:
            raise batch.error
        if not batch.replies:  # The sender was cancelled.
            return await self.run(script, keys, *arguments)
        return batch.replies[place]

    async def _send_batch(self, first: ScriptCall) -> Any:
        """Start a batch with this call, send it, and return the call's reply."""
        batch = _Batch([first])
        try:
            await self._collect_calls(first.keys[0], batch)
            batch.replies = await self._wire.run_all(batch.calls)
        except Unavailable as error:
            batch.error = error
            raise
        finally:
            batch.ended.set()
        return batch.replies[0]

    async def _collect_calls(self, key: str | bytes, batch: _Batch) -> None:
        """Wait one event loop iteration, so that other reads can join the batch."""
        self._open_batches[key] = batch
        try:
            await asyncio.sleep(0)
        finally:
            if self._open_batches.get(key) is batch:
                del self._open_batches[key]
