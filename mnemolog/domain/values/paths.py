"""Find the values that a dotted path leads to in a JSON document.

1. A path continues in every item of a list, and a number also selects one item.
2. A key may contain dots, so "a.b.c" leads to the 1 in both {"a": {"b.c": 1}} and {"a.b": {"c": 1}}.
3. A path with dots can therefore match in several ways, but each node is visited at most once. All partial matches are
   tracked together in a bit set, where bit n means that n steps of the path have been matched.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

Scalar = str | int | float | bool | None
_POSITION = re.compile(r"[0-9]{1,9}")  # the "0" of "body.tool_calls.0.id"
_CONTAINERS = (dict, list)
_Visit = tuple[Any, int, int]
"""A node to visit, with two bit sets of partial path matches.

The first has the matches that consumed a step to reach this node, and the second those inherited from its parent.
"""


def is_position(step: str) -> bool:
    """Return whether a path step is a list index, such as the 0 in `calls.0.id`."""
    return _POSITION.fullmatch(step) is not None


class Path:
    """A parsed dotted path. With `into_objects`, a path that ends at an object selects everything inside it."""

    def __init__(self, text: str, *, into_objects: bool = False) -> None:
        steps = text.split(".")
        self._into_objects = into_objects
        self._end = 1 << len(steps)
        self._by_name: dict[str, int] = {}
        self._by_position: dict[int, int] = {}
        for taken, step in enumerate(steps):
            self._by_name[step] = self._by_name.get(step, 0) | 1 << taken
            if is_position(step):
                self._by_position[int(step)] = self._by_position.get(int(step), 0) | 1 << taken
        self._positions = max(self._by_position, default=-1) + 1

    def find(self, document: Mapping[str, Any]) -> list[Scalar] | None:
        """Return the scalars at the end of the path, in no particular order, or None if the path does not exist."""
        scalars: list[Scalar] = []
        exists = False
        pending: list[_Visit] = [(document if isinstance(document, dict) else dict(document), 1, 0)]
        while pending:
            node, arrived, passing = pending.pop()
            readings = arrived | passing
            is_end = readings >= self._end
            exists = exists or is_end
            if isinstance(node, dict):
                pending += self._enter_object(node, readings)
            elif isinstance(node, list):
                selected = self._select_items(node, arrived)
                for position, item in enumerate(node):
                    if position in selected or isinstance(item, _CONTAINERS):
                        pending.append((item, selected.get(position, 0), readings))
                    elif is_end:
                        scalars.append(item)
            elif is_end:
                scalars.append(node)
        return scalars if exists else None

    def _enter_object(self, node: dict[str, Any], readings: int) -> Iterator[_Visit]:
        passing = readings & self._end if self._into_objects else 0
        by_name = self._by_name
        for key, value in node.items():
            if "." in key:
                arrived = readings
                for step in key.split("."):
                    arrived = (arrived & by_name.get(step, 0)) << 1
            else:
                arrived = (readings & by_name[key]) << 1 if key in by_name else 0
            if arrived or passing:
                yield value, arrived, passing

    def _select_items(self, node: list[Any], arrived: int) -> dict[int, int]:
        """Find the list items that the path selects by index, and map each index to its bit set of partial matches.

        In a list of lists, a number selects an item of the outer list only.
        """
        positions = range(min(len(node), self._positions) if arrived else 0)
        return {at: taken << 1 for at in positions if (taken := arrived & self._by_position.get(at, 0))}
