"""Encode a history or a past state as JSON, one batch at a time."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import aclosing
from typing import Any

from mnemolog.audit.past.history import HistoryEntry
from mnemolog.audit.past.history_outline import History
from mnemolog.audit.past.rows import PastRow
from mnemolog.audit.past.state_at import LostEntry
from mnemolog.audit.past.state_reading import StateReading
from mnemolog.domain.values.schema import nonempty
from mnemolog.service.streamed import Chunks, JsonWriter

_ERASED_PER_CHUNK = 1_000

RowList = tuple[str, Iterable[PastRow], Callable[[PastRow], Any]]
"""A list in a response: its name, its rows, and a function that converts one row."""


async def encode_history(history: History) -> Chunks:
    """Yield the JSON of `models.History`."""
    writer = JsonWriter()
    writer.start_list("entries")
    async with aclosing(history.read()) as batches:
        async for entries in batches:
            await writer.add_converted(entries, HistoryEntry.to_json)
            yield writer.take()
    writer.end()

    writer.add_fields({"unknownStreams": history.unknown_streams})
    writer.end()
    yield writer.take()


def encode_state(reading: StateReading, *, is_unknown: bool) -> Chunks:
    """Return the JSON of `models.PastState`."""
    rows = "rows", reading.state.rows, PastRow.to_json
    return encode_rows(reading, [rows], lambda lost: lost, LostEntry.to_json, **nonempty(unknown=is_unknown))


async def encode_rows(
    reading: StateReading,
    lists: Iterable[RowList],
    select_erased: Callable[[Sequence[LostEntry]], Sequence[LostEntry]],
    convert_erased: Callable[[LostEntry], Any],
    **fields: Any,
) -> Chunks:
    """Stream a JSON object that contains the row lists, the `erased` list and `fields`, in that order.

    `erased` follows the rows, because it also lists those that were erased while the answer was being sent.
    """
    writer = JsonWriter()
    async with reading:
        for name, rows, convert in lists:
            writer.start_list(name)
            async for batch in reading.read(rows):
                if batch:
                    await writer.add_converted(batch, convert)
                    yield writer.take()
            writer.end()

    writer.start_list("erased")
    erased = select_erased(reading.state.lost)
    for start in range(0, len(erased), _ERASED_PER_CHUNK):
        await writer.add_converted(erased[start : start + _ERASED_PER_CHUNK], convert_erased)
        yield writer.take()
    writer.end()

    writer.add_fields(fields)
    writer.end()
    yield writer.take()
