"""Clean and truncate a published turn's system messages, so that they never cause the turn to be rejected."""

from __future__ import annotations

from collections.abc import Sequence
from math import isfinite
from typing import Any

from mnemolog.domain.chat.model_apis.results import fit_result, format_result, measure_json
from mnemolog.domain.chat.speech import NO_WORDS, strip_recalled
from mnemolog.domain.values.rules import COMMAND_LIMIT, FACT_VALUE_LIMIT
from mnemolog.domain.values.schema import Json, Part, dump_given

_MAX_DEPTH = 16
_SPARE_BYTES = 8_000  # Room for a message's names, attributes and seal.
_ENTRY_BYTES = 200  # Room for a system message's role and id, or for the notice that its text was truncated.


def prepare_system(sent: Sequence[Json], parts: Sequence[Part]) -> list[Json]:
    """Remove recalled context from system messages, and truncate those that are too large, as for tool results.

    Recalled context is a copy of stored data. If we stored it here, erasing the original would leave the copy behind.
    """
    entries = [_clean({**entry, "text": format_result(entry.get("text", ""))}) for entry in sent]
    entries = [entry for entry in entries if entry["text"].strip(NO_WORDS) or entry.keys() - {"role", "text", "before"}]
    if not entries:
        return []

    sizes = [measure_json(dump_given(part)) for part in parts]
    places = [min(entry["before"], len(parts) - 1) for entry in entries]
    # In a CloudEvent, the entries are JSON inside a JSON string, and its escapes can double their size.
    room = (COMMAND_LIMIT - sum(sizes)) // 2 - _SPARE_BYTES
    entries = _fit(entries, room)
    for place in set(places):
        indexes = [index for index, other in enumerate(places) if other == place]
        fitted = _fit([entries[index] for index in indexes], FACT_VALUE_LIMIT - sizes[place] - _SPARE_BYTES)
        for index, entry in zip(indexes, fitted, strict=True):
            entries[index] = entry
    return entries


def _clean(value: Any, depth: int = 0) -> Any:
    """Remove recalled context and lone surrogates from all strings in a value.

    Anything that JSON cannot represent, such as NaN, is converted to text. So is anything at `_MAX_DEPTH`.
    """
    if isinstance(value, dict) and depth < _MAX_DEPTH:
        return {fit_result(str(name)): _clean(member, depth + 1) for name, member in value.items()}
    if isinstance(value, list | tuple) and depth < _MAX_DEPTH:
        return [_clean(member, depth + 1) for member in value]
    if value is None or isinstance(value, int) or (isinstance(value, float) and isfinite(value)):
        return value
    return strip_recalled(fit_result(value) if isinstance(value, str) else format_result(value))


def _fit(entries: list[Json], room: int) -> list[Json]:
    """Truncate the largest entries until all fit in `room` bytes. A truncated entry keeps only its role and text."""
    fitted = list(entries)
    by_size = sorted((measure_json(entry) + _ENTRY_BYTES, index) for index, entry in enumerate(entries))
    for done, (size, index) in enumerate(by_size):
        share = max(room // (len(entries) - done), 2 * _ENTRY_BYTES)
        if size > share:
            entry = entries[index]
            text = fit_result(entry["text"], share - _ENTRY_BYTES)
            fitted[index] = {"role": entry["role"], "text": text, "before": entry["before"]}
        room -= min(size, share)
    return fitted
