"""Erase a compaction's summary together with its sources.

A summary is encrypted, so searches cannot match it, but its provider can read it. It is erased first, so that a retry
after a crash still finds it. Nothing is lost, because the session falls back to its earlier items.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace

from mnemolog.domain.chat.bookkeeping import COMPACTED
from mnemolog.domain.chat.transcript import read_metadata
from mnemolog.domain.erasure.ranges import Erase, ThingTarget
from mnemolog.domain.ports.queries import Filter, MemoryRow, MessageRow, PageEnd
from mnemolog.service.context import Context
from mnemolog.service.echoes.readers import make_filter
from mnemolog.service.paging import iterate_rows
from mnemolog.service.ports import Ports


async def erase_summaries(
    ports: Ports,
    ctx: Context,
    messages: Sequence[MessageRow],
    memories: Sequence[MemoryRow] = (),
    extras: Mapping[str, object] | None = None,
) -> None:
    """Erase the summaries that may contain these items.

    A summary may contain any earlier message of its conversation, and any item that was recalled into its prompt.
    """
    sources = [row for row in messages if not read_metadata(row, COMPACTED)]
    oldest = {make_filter(row): row for row in sorted(sources, key=lambda row: -row["number"])}
    items: list[MessageRow | MemoryRow] = [*sources, *memories]

    summary_ids = set()
    for chat, first in oldest.items():
        after = PageEnd(first["created"], first["id"])
        summary_ids |= await _find_summaries(ports, ctx.tenant, replace(chat, role="ASSISTANT"), after)
    for item in items:
        summary_ids |= await _find_summaries(ports, ctx.tenant, Filter(invoker=item["invoker"], given=item["id"]))

    targets = [ThingTarget(kind="message", id=identifier, alone=True) for identifier in sorted(summary_ids)]
    await ports.bus.send_steps(ctx.lift_restriction(), [Erase(target=target) for target in targets], extras)


async def _find_summaries(ports: Ports, tenant: str, scope: Filter, after: PageEnd | None = None) -> set[str]:
    await asyncio.sleep(0)  # Let other tasks run, since short reads never yield.
    rows = iterate_rows(ports.queries.messages, tenant, scope, after)
    return {row["id"] async for row in rows if read_metadata(row, COMPACTED)}
