"""Read memories and messages by offset, for OData. The native routes use the cursors in `paging`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

from mnemolog.domain.ports.queries import Filter
from mnemolog.service.context import Context
from mnemolog.service.paging import ReadRows, Row
from mnemolog.service.ports import Ports


class Slice(NamedTuple):
    """An OData query with an offset. `wanted` is None if no row can match, and `top` is None if there is no limit."""

    wanted: Filter | None
    skip: int
    top: int | None
    with_total: bool


async def read_slice(
    ports: Ports, ctx: Context, part: Slice, read: ReadRows[Row], count: Callable[[str, Filter], Awaitable[int]]
) -> tuple[Sequence[Row], int | None]:
    """Return the rows that the caller may see, and the total if requested. A `top` of 0 only counts."""
    row_filter, skip, top, with_total = part
    user = ctx.principal.user
    # A caller who is restricted to one user gets only that user's rows, and none if the filter names another.
    if row_filter is not None and user is not None:
        row_filter = replace(row_filter, invoker=user) if row_filter.invoker in {None, user} else None
    if row_filter is None:
        return [], 0 if with_total else None

    row_filter = replace(row_filter, notes=False)
    rows = await read(ctx.tenant, row_filter, skip, top, None) if top != 0 else []
    total = None
    if with_total:
        # Derive the total from the last page if possible, because a separate count could already differ.
        total = skip + len(rows) if _is_last_page(len(rows), skip, top) else await count(ctx.tenant, row_filter)

    if top == 0 and total is not None:
        ports.record_usage(ctx, "count", total, agent=row_filter.agent, invoker=row_filter.invoker)
    else:
        ports.record_usage(ctx, "list", len(rows), agent=row_filter.agent, invoker=row_filter.invoker)
    return rows, total


def _is_last_page(size: int, skip: int, top: int | None) -> bool:
    if size == 0 and skip:  # The total cannot be derived from an empty page.
        return False
    return top is None or size < top
