"""Format load test results as data, text and an SVG plot."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from statistics import fmean
from typing import Any

from bench.load.plot import Panel, plot

_MIB = 1 << 20
_FLAT = 1.05
_KEEPERS = {"kafka", "redis-server", "qdrant"}


@dataclass(slots=True)
class LoadReport:
    """Collects the requests, errors and memory samples of a load test."""

    requests: list[tuple[float, str, float]] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    memory: list[tuple[float, dict[str, int]]] = field(default_factory=list)

    def figures(self, seconds: float) -> dict[str, Any]:
        """Return the figures of a run that took `seconds`."""
        kinds = defaultdict[str, list[float]](list)
        for _, kind, took in self.requests:
            kinds[kind].append(took)
        return {
            "seconds": round(seconds),
            "requests": len(self.requests),
            "requests per second": round(len(self.requests) / seconds, 1),
            "errors": len(self.errors),
            "first errors": self.errors[:5],
            "latency ms": {kind: _latency(took) for kind, took in sorted(kinds.items())},
            "latency ms by quarter": [
                _latency([took for elapsed, _, took in self.requests if quarter <= 4 * elapsed / seconds < quarter + 1])
                for quarter in range(4)
            ],
            "memory MiB": {
                name: self._summarize_memory(name, seconds)
                for name in sorted({n for _, sizes in self.memory for n in sizes})
            },
        }

    def _summarize_memory(self, name: str, seconds: float) -> dict[str, float]:
        quarters = [
            [
                sizes[name] / _MIB
                for elapsed, sizes in self.memory
                if name in sizes and quarter <= 4 * elapsed / seconds < quarter + 1
            ]
            for quarter in range(4)
        ]
        means = [fmean(quarter) if quarter else 0.0 for quarter in quarters]
        held = {f"quarter {number}": round(mean, 1) for number, mean in enumerate(means, 1)}
        return held | {"last to second": round(means[3] / means[1], 3) if means[1] else 0.0}

    def picture(self, seconds: float, title: str) -> str:
        """Return the plot: latency and memory over time."""
        width = max(seconds / 60, 1.0)
        windows = defaultdict[int, list[float]](list)
        for elapsed, _, took in self.requests:
            windows[int(elapsed / width)].append(took * 1e3)
        times = [(number + 0.5) * width / 60 for number in sorted(windows)]
        latency = {
            f"p{share}": [_share(sorted(windows[number]), share / 100) for number in sorted(windows)]
            for share in (50, 95, 99)
        }
        names = sorted({name for _, sizes in self.memory for name in sizes})
        looked = [elapsed / 60 for elapsed, _ in self.memory]
        memory = {name: [sizes.get(name, 0) / _MIB for _, sizes in self.memory] for name in names}
        return plot(title, [Panel("latency, ms", times, latency), Panel("resident memory, MiB", looked, memory)])


def list_problems(figures: dict[str, Any]) -> list[str]:
    """Report any errors, and any process whose memory grew by over 5% from the second quarter to the last.

    Servers that store data in memory are expected to grow, so they are skipped.
    """
    problems = [f"{figures['errors']} errors, such as {figures['first errors'][0]}"] if figures["errors"] else []
    for name, held in figures["memory MiB"].items():
        if name not in _KEEPERS and held["last to second"] > _FLAT:
            problems.append(
                f"{name} holds {held['quarter 4']} MiB in the last quarter, {held['quarter 2']} in the second"
            )
    return problems


def text(figures: dict[str, Any]) -> str:
    """Return the figures as text."""
    rate, errors = figures["requests per second"], figures["errors"]
    lines = [
        f"{figures['requests']:,} requests in {figures['seconds']} s, {rate}/s, {errors} errors",
        f"  {'':<20}{'count':>8}{'p50':>8}{'p95':>8}{'p99':>8}{'max':>8}   ms",
    ]
    rows = [*figures["latency ms"].items()]
    rows += [(f"quarter {number}", latency) for number, latency in enumerate(figures["latency ms by quarter"], 1)]
    for name, row_latency in rows:
        lines.append(
            f"  {name:<20}" + "".join(f"{row_latency[column]:>8}" for column in ("count", "p50", "p95", "p99", "max"))
        )
    for name, held in figures["memory MiB"].items():
        quarters = ", ".join(str(held[f"quarter {number}"]) for number in range(1, 5))
        lines.append(f"  {name}: {quarters} MiB by quarter; last to second {held['last to second']}")
    return "\n".join(lines) + "\n"


def _latency(took: list[float]) -> dict[str, float]:
    ordered = sorted(took)
    percentiles = {f"p{share}": round(_share(ordered, share / 100) * 1e3, 1) for share in (50, 95, 99)}
    return {"count": len(ordered), **percentiles, "max": round((ordered[-1] if ordered else 0.0) * 1e3, 1)}


def _share(ordered: list[float], share: float) -> float:
    return ordered[min(int(len(ordered) * share), len(ordered) - 1)] if ordered else 0.0
