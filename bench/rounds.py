"""Time systems in alternation, and compare them round by round."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from statistics import median

from bench.systems import OURS

Cost = dict[str, float]
"""A measurement, with `cpu` and `wall` times in milliseconds and memory in `MiB`.

A peer also has `cpu ratio` and `wall ratio`, its time divided by ours.
"""
Figures = dict[str, dict[str, Cost]]
CLOCKS = ("cpu", "wall")
_AFTERMATH = 0.15


def time_work(work: Callable[[int], object], items: int, round_: int) -> Cost:
    """Return the time per item. CPU time covers all threads, including brief background work afterwards."""
    cpu, begun = time.process_time(), time.perf_counter()
    work(round_)
    wall = time.perf_counter() - begun
    time.sleep(_AFTERMATH)
    return {"cpu": (time.process_time() - cpu) * 1e3 / items, "wall": wall * 1e3 / items}


def read_cpu_seconds(*pids: int) -> float:
    """Return these processes' total CPU time (Linux). Clock ids are computed as in `clock_getcpuclockid`."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def run_rounds(turns: Mapping[str, Callable[[int], Cost]], count: int, reference: str = OURS) -> dict[str, Cost]:
    """Run a warm-up and `count` rounds. Return each system's median cost, and its ratio to `reference`."""
    names = list(turns)
    costs: dict[str, list[Cost]] = {name: [] for name in names}
    for round_ in range(count + 1):
        first = round_ % len(names)
        for name in names[first:] + names[:first]:
            cost = turns[name](round_)
            if round_:
                costs[name].append(cost)

    figures = {}
    for name, rounds in costs.items():
        figures[name] = {unit: round(median(cost[unit] for cost in rounds), 2) for unit in rounds[0]}
        if name != reference:
            figures[name] |= _compute_ratios(rounds, costs[reference])
    return figures


def _compute_ratios(rounds: Sequence[Cost], references: Sequence[Cost]) -> Cost:
    """Return the median ratio for each unit, skipping units where the reference was ever 0.

    Another process' CPU time is counted in clock ticks, so short work can read as 0.
    """
    ratios = {}
    for unit in references[0]:
        if all(reference[unit] for reference in references):
            quotients = [cost[unit] / reference[unit] for cost, reference in zip(rounds, references, strict=True)]
            ratios[f"{unit} ratio"] = round(median(quotients), 2)
    return ratios
