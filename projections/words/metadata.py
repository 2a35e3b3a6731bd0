"""Evaluate metadata conditions on an owner's memories or messages without rereading them.

A key's values are collected the first time a condition uses it. Each distinct value is then compared once per query.
Results are cached, so a repeated condition is evaluated only for new entries.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from itertools import accumulate
from typing import Any

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.conditions import AnyOf, Comparison, Condition, Selection
from mnemolog.projections.scans import evaluate

Mask = NDArray[np.bool_]

_MAX_CACHE_ENTRIES = 8
"""Limits the cached columns and condition results, because callers can request any number of them."""
_ABRIDGED_CHARACTERS = 500


class _Column:
    """A dictionary-encoded column with the values of one metadata key.

    For example, entries with the values "a", "b", "a" have `values` ["a", "b"] and `places` [0, 1, 0].
    """

    def __init__(self, test: Comparison) -> None:
        self._select = test.select
        self._place_by_json: dict[str, int] = {}
        self.values: list[Selection] = []
        self.places = np.zeros(0, np.int32)

    def change(self, texts: Mapping[int, str | None], added_texts: Sequence[str | None]) -> None:
        """Replace some entries' values by position, and append new entries."""
        place_by_text = {text: self._find_place(text) for text in dict.fromkeys(added_texts)}
        self.places = np.append(self.places, np.array([place_by_text[text] for text in added_texts], np.int32))
        for place, text in texts.items():
            self.places[place] = self._find_place(text)

    def _find_place(self, text: str | None) -> int:
        """Return the index of an entry's value, adding it if new. Values are compared as JSON, because `True == 1`."""
        metadata: Mapping[str, Any] = {} if text is None else canonical_json.reread(text)
        value = self._select(metadata)
        place = self._place_by_json.setdefault(canonical_json.text(value), len(self.values))
        if place == len(self.values):
            self.values.append(value)
        return place


class Metadata:
    """The metadata of a list of entries, stored as JSON strings."""

    def __init__(self, texts: Sequence[str | None]) -> None:
        self._texts = list(texts)
        self._columns: OrderedDict[Hashable, _Column] = OrderedDict()
        self._masks: OrderedDict[str, Mask] = OrderedDict()
        self.size = _measure_size(texts)

    def change(self, texts: Mapping[int, str | None], added_texts: Sequence[str | None]) -> None:
        """Replace some texts, by position, and add `added_texts` at the end."""
        self.size += (
            _measure_size(texts.values())
            - _measure_size(self._texts[place] for place in texts)
            + _measure_size(added_texts)
        )

        for place, text in texts.items():
            self._texts[place] = text
        self._texts.extend(added_texts)
        for column in self._columns.values():
            column.change(texts, added_texts)

        # Replacing entries invalidates the cached masks. Appending does not, since masks are extended on demand.
        if texts:
            self._masks.clear()

    async def prepare(self, condition: Condition | None) -> None:
        """Evaluate a condition off the event loop, so that `match_condition` finds the result cached.

        The caller must hold the lock that guards this object.
        """
        if condition is not None:
            known = len(self._masks.get(repr(condition), ()))
            size = _measure_size(self._texts[known:]) if known else self.size
            await evaluate(condition, size + len(self._texts) - known, lambda: self.match_condition(condition))

    def match_condition(self, condition: Condition) -> Mask:
        """Return a mask of the entries that match a condition. The caller must not modify it."""
        cache_key = repr(condition)  # Use the repr as the key, to distinguish `True` from 1.
        mask = self._masks.pop(cache_key, None)
        if mask is None:
            mask = self._evaluate(condition)
        elif len(mask) < len(self._texts):
            mask = np.append(mask, Metadata(self._texts[len(mask) :]).match_condition(condition))

        self._masks[cache_key] = mask
        if len(self._masks) > _MAX_CACHE_ENTRIES:
            self._masks.popitem(last=False)
        return mask

    def _evaluate(self, condition: Condition) -> Mask:
        mask: Mask = np.ones(len(self._texts), bool)
        for test in condition.tests:
            if isinstance(test, AnyOf):
                mask &= np.logical_or.reduce([self._evaluate(option) for option in test.options])
            else:
                column = self._get_column(test)
                # Test each distinct value once, and then map the results back to the entries.
                mask &= np.array([test.is_met_by(value) for value in column.values], bool)[column.places]
        return mask

    def _get_column(self, test: Comparison) -> _Column:
        key = test.selector
        if key not in self._columns:
            self._columns[key] = _Column(test)
            self._columns[key].change({}, self._texts)
            if len(self._columns) > _MAX_CACHE_ENTRIES:
                self._columns.popitem(last=False)
        self._columns.move_to_end(key)
        return self._columns[key]


def abridge_metadata(text: str | None) -> tuple[str | None, list[str]]:
    """Shrink large metadata by dropping its longest values. Return the result and the dropped keys.

    Frameworks store entire tool calls in metadata, and conditions do not query them.
    """
    if text is None or len(text) <= _ABRIDGED_CHARACTERS:
        return text, []

    # Keep the shortest items that fit.
    metadata = canonical_json.reread(text)
    lengths = {key: len(key) + len(canonical_json.text(value)) for key, value in metadata.items()}
    shortest_first = sorted(lengths, key=lengths.__getitem__)
    kept_count = sum(total <= _ABRIDGED_CHARACTERS for total in accumulate(map(lengths.__getitem__, shortest_first)))
    return canonical_json.text({key: metadata[key] for key in shortest_first[:kept_count]}), shortest_first[kept_count:]


def names_any_key(condition: Condition, top_keys: Collection[str]) -> bool:
    """Return whether a condition may read any of these top-level keys or their contents."""
    return any(
        any(names_any_key(option, top_keys) for option in test.options)
        if isinstance(test, AnyOf)
        else any(key.partition(".")[0] == test.key.partition(".")[0] for key in top_keys)
        for test in condition.tests
    )


def _measure_size(texts: Iterable[str | None]) -> int:
    return sum(len(text) for text in texts if text is not None)
