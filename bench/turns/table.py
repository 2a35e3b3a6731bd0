"""The tables of turns: beside a release for the terminal, and our own times for the manual."""

from __future__ import annotations

from bench.rounds import Figures
from bench.systems import OURS
from bench.tables import format_number, format_table

_MESSAGE_WORK = {
    "warm turn": "A turn",
    "cold turn": "A turn in a new process",
    "first search": "The first search after a start",
    "search after a deletion": "The search after a deletion",
}


def format_turns(figures: Figures, release: str) -> str:
    """Return a table for messages, one for memories and one for the gateway, as far as they were measured."""
    tables = [_format_messages(figures, release), _format_memories(figures, release), _format_gateway(figures, release)]
    return "\n".join(filter(None, tables))


def format_own_times(figures: Figures) -> str:
    """Return the tables for the manual, which compares with no earlier release."""
    tables = []
    if warm := _select_sizes(figures, "warm turn"):
        rows = [_format_times(title, _select_sizes(figures, work)) for work, title in _MESSAGE_WORK.items()]
        rows.insert(1, _format_embedding(warm))
        tables.append(format_table(["One person's messages", *warm], rows))
    if searches := _select_sizes(figures, "search"):
        tables.append(format_table(["One person's memories", *searches], [_format_times("A search", searches)]))
    if "gateway" in figures:
        peak = f"{figures['gateway'][OURS]['MiB']:,.0f}"
        tables.append(format_table(["One person's chats", "50 MB"], [["**A gateway's peak**, MiB", peak]]))
    return "\n".join(tables)


def _select_sizes(figures: Figures, work: str) -> Figures:
    """Return the costs of one kind of work, by size."""
    sizes = [name.rpartition(" ") for name in figures]
    return {f"{int(size):,}": figures[f"{work} {size}"] for name, _, size in sizes if name == work}


def _format_times(title: str, sizes: Figures) -> list[str]:
    costs = [size[OURS] for size in sizes.values()]
    return [
        f"**{title}**, ms waited (CPU)",
        *(f"{format_number(cost['wall'])} ({format_number(cost['cpu'])})" for cost in costs),
    ]


def _format_embedding(sizes: Figures) -> list[str]:
    times = (format_number(size[OURS]["after"]) for size in sizes.values())
    return ["**Embedding the turn**, in the background, CPU ms", *times]


def _format_ratios(title: str, sizes: Figures, name: str, unit: str = "cpu") -> list[str]:
    return [f"times as fast as {title}", *(format_number(size[name][f"{unit} ratio"]) for size in sizes.values())]


def _format_messages(figures: Figures, release: str) -> str:
    if not (warm := _select_sizes(figures, "warm turn")):
        return ""
    rows = []
    for work, title in _MESSAGE_WORK.items():
        sizes = _select_sizes(figures, work)
        rows.append(_format_times(title, sizes))
        if work == "cold turn":  # All ratios of new processes are to ours with the fewest messages.
            growth = [size[OURS].get("cpu ratio", 1) for size in sizes.values()]
            ratios = [
                size["release"]["cpu ratio"] / our_ratio for size, our_ratio in zip(sizes.values(), growth, strict=True)
            ]
            rows.append([f"times as fast as {release}", *map(format_number, ratios)])
            rows.append([f"times as long as with {next(iter(sizes))}", *map(format_number, growth)])
        else:
            rows.append(_format_ratios(release, sizes, "release"))
        if work == "warm turn":
            rows.append(_format_embedding(sizes))
            rows.append(_format_ratios(release, sizes, "release", "after"))
    return format_table(["One person's messages", *warm], rows)


def _format_memories(figures: Figures, release: str) -> str:
    if not (sizes := _select_sizes(figures, "search")):
        return ""
    titles = {"release": release, "chromadb": "chromadb with mnemolog's embedder"}
    peers = [name for name in next(iter(sizes.values())) if name != OURS]
    rows = [_format_times("A search", sizes), *(_format_ratios(titles.get(name, name), sizes, name) for name in peers)]
    return format_table(["One person's memories", *sizes], rows)


def _format_gateway(figures: Figures, release: str) -> str:
    if "gateway" not in figures:
        return ""
    peaks = [f"{figures['gateway'][name]['MiB']:,.0f}" for name in (OURS, "release")]
    return format_table(["One person with 50 MB of chats", "now", release], [["**A gateway's peak**, MiB", *peaks]])
