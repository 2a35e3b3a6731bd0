"""Generate the tables in `docs/reference/measurements.md` from the stored figures. A test checks them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from bench.model import CALLS, PRECISIONS
from bench.systems import OURS
from bench.tables import format_number, format_table
from bench.turns.table import format_turns

PAGE = Path(__file__).parent.with_name("docs") / "reference/measurements.md"
_RUN = "{release} on {cores} cores ({processor}) and Python {python}"
_WORK = {
    "search": "Search",
    "add": "Single adds until found, each",
    "batch": "A batch until found, each",
    "messages": "Read the last 20 messages",
    "append": "Append a message",
    "open": "Start until the first hit",
}
_SPACE = {"open": "Resident memory then", "disk": "Disk"}


def update_tables(page: str, results: Mapping[str, Any]) -> str:
    """Replace the tables between the page's marker comments. Each table states its release and machine."""
    peer_parts = [part for part in results if part.startswith("peers-")]
    tables = {
        "peers": format_peers(results, "cpu") + _describe_runs(results, peer_parts),
        "model": "",
    }
    if "model" in results:
        tables["model"] = _format_model(results["model"]["figures"]) + _describe_runs(results, ["model"])
    if "turns" in results:
        tables["turns"] = format_turns(results["turns"]["figures"]) + _describe_runs(results, ["turns"])

    return re.sub(
        r"(?s)(<!-- (\w+) -->).*?(<!-- end -->)", lambda match: f"{match[1]}\n\n{tables[match[2]]}\n{match[3]}", page
    )


def _describe_runs(results: Mapping[str, Any], parts: Iterable[str]) -> str:
    """Return a table caption listing the distinct releases and machines."""
    runs = {_RUN.format_map(results[part]["machine"]) for part in parts}
    return f"\n*Measured with {'; '.join(sorted(runs))}.*\n"


def format_peers(results: Mapping[str, Any], clock: str) -> str:
    """Tabulate our times and their ratios to each peer, for each size and number of people."""
    sizes = sorted(int(part.removeprefix("peers-")) for part in results if part.startswith("peers-"))
    cases = {
        f"{size:,} / {int(people):,}": figures
        for size in sizes
        for people, figures in results[f"peers-{size}"]["figures"].items()
    }
    rows = []
    for work, title in _WORK.items():
        costs = [case[work] for case in cases.values()]
        unit = "CPU ms" if clock == "cpu" else "ms"
        rows.append([f"**{title}**, {unit}", *(format_number(cost[OURS][clock]) for cost in costs)])
        for peer in dict.fromkeys(name for cost in costs for name in cost if name != OURS):
            ratios = [format_number(cost[peer][f"{clock} ratio"]) if peer in cost else "" for cost in costs]
            rows.append([f"times as fast as {peer}", *ratios])
    for work, title in _SPACE.items():
        cells = [f"{case[work][OURS]['MiB']:.0f} ({case[work]['chromadb']['MiB']:.0f})" for case in cases.values()]
        rows.append([f"**{title}**, MiB (chromadb)", *cells])
    return format_table(["Memories / people", *cases], rows)


def _format_model(figures: Mapping[str, float]) -> str:
    rows = [[work, *(format_number(figures[f"{work}, {name}"]) for name in PRECISIONS)] for work in CALLS]
    return format_table(["CPU ms", *(f"`{name}`" for name in PRECISIONS)], rows)
