"""Time systems in turn, and compare them round by round."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from statistics import median

from bench.systems import OURS

Cost = dict[str, float]
"""`cpu` and `wall` in milliseconds, `MiB`; for a peer also `cpu ratio` and `wall ratio`, its time divided by ours."""
Figures = dict[str, dict[str, Cost]]
"""By kind of work, then by system."""
CLOCKS = ("cpu", "wall")
_AFTERMATH = 0.15


def time_work(work: Callable[[int], object], items: int, round_: int) -> Cost:
    """Return the time for each item. CPU time is that of all threads, with what they still do shortly afterwards."""
    cpu, begun = time.process_time(), time.perf_counter()
    work(round_)
    wall = time.perf_counter() - begun
    time.sleep(_AFTERMATH)
    return {"cpu": (time.process_time() - cpu) * 1e3 / items, "wall": wall * 1e3 / items}


def run_rounds(turns: Mapping[str, Callable[[int], Cost]], count: int, reference: str = OURS) -> dict[str, Cost]:
    """Return each system's median cost in `count` rounds after a first one, and its median ratios to `reference`."""
    names, rounds = list(turns), []
    for round_ in range(count + 1):
        first = round_ % len(names)
        costs = {name: turns[name](round_) for name in names[first:] + names[:first]}
        for name in costs.keys() - {reference}:
            costs[name] |= {
                f"{unit} ratio": costs[name][unit] / reference_cost
                for unit, reference_cost in costs[reference].items()
                if reference_cost
            }
        rounds.append(costs)
    return {
        name: {unit: round(median(costs[name][unit] for costs in rounds[1:]), 2) for unit in rounds[0][name]}
        for name in names
    }
