"""Read the change feed of a `Pipeline` in both directions."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Any

from mnemolog.domain.ports.changes import ChangeFilter
from mnemolog.service.audit.change_feed import LogChanges
from tests.support.pipeline import Pipeline

ACME = ChangeFilter("acme")


def changes(pipeline: Pipeline) -> LogChanges:
    """Return the feed of a pipeline, its views up to date."""

    @asynccontextmanager
    async def opened() -> AsyncIterator[Any]:
        yield pipeline.log

    pipeline.project()
    return LogChanges(opened, pipeline.store, pipeline.partitions)


def backwards(feed: LogChanges, wanted: ChangeFilter = ACME, limit: int = 3) -> list[Any]:
    """Return all changes, page by page."""
    found: list[Any] = []
    before = None
    while True:
        page = asyncio.run(feed.page(wanted, before, limit))
        assert len(page.entries) <= limit
        found += page.entries
        if page.before is None:
            return found
        before = page.before


def forwards(feed: LogChanges, after: str, wanted: ChangeFilter = ACME) -> list[tuple[str, Any]]:
    """Return all changes behind a cursor, each with its own."""

    async def told() -> list[tuple[str, Any]]:
        async with aclosing(feed.follow(wanted, after, live=False)) as following:
            return [(one.cursor, one.entry) async for one in following if one.entry is not None]

    return asyncio.run(told())
