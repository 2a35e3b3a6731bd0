"""Read the change feed of a `Pipeline` in both directions."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Any

from mnemolog.domain.ports.changes import ChangeFilter
from mnemolog.service.audit.change_feed import LogChanges
from tests.support.pipeline import Pipeline

ACME = ChangeFilter("acme")


def open_feed(pipeline: Pipeline) -> LogChanges:
    """Bring the pipeline's views up to date, and return its change feed."""

    @asynccontextmanager
    async def open_log() -> AsyncIterator[Any]:
        yield pipeline.log

    pipeline.project()
    return LogChanges(open_log, pipeline.store, pipeline.partitions)


def read_backwards(feed: LogChanges, change_filter: ChangeFilter = ACME, limit: int = 3) -> list[Any]:
    found: list[Any] = []
    before = None
    while True:
        page = asyncio.run(feed.page(change_filter, before, limit))
        assert len(page.entries) <= limit
        found += map(json.loads, page.entries)
        if page.before is None:
            return found
        before = page.before


def read_forwards(feed: LogChanges, after: str, change_filter: ChangeFilter = ACME) -> list[tuple[str, Any]]:
    """Return the changes after a cursor, as (cursor, entry) pairs."""

    async def collect() -> list[tuple[str, Any]]:
        async with aclosing(feed.follow(change_filter, after, live=False)) as following:
            return [(change.cursor, json.loads(change.entry)) async for change in following if change.entry]

    return asyncio.run(collect())
