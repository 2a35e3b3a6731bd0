"""Format the turn tables. The manual shows our own times, and the terminal adds ratios to a release."""

from __future__ import annotations

from bench.rounds import Figures
from bench.systems import OURS
from bench.tables import format_number, format_table

_MESSAGE_WORK = {
    "request": "A turn",
    "reply": "A short turn that continues another",
    "cold turn": "A turn in a new process",
    "first search": "The first search after a start",
    "search after a deletion": "The search after a deletion",
    "import": "Adding and embedding a message, in bulk",
}
_MEMORY_WORK = {"search": "A search"}


def format_turns(figures: Figures, release: str | None = None) -> str:
    """Return tables for messages, memories and the gateway, skipping any that were not measured."""
    messages = _format_times(figures, _MESSAGE_WORK, release)
    if sizes := _select_sizes(figures, "resident"):
        messages += _format_mebibytes("Resident memory", sizes, release)
    tables = [
        (["One person's messages", *_select_sizes(figures, "request")], messages),
        (["One person's memories", *_select_sizes(figures, "search")], _format_times(figures, _MEMORY_WORK, release)),
    ]
    if "gateway" in figures:
        peak = _format_mebibytes("A gateway's peak", {"": figures["gateway"]}, release)
        tables.append((["One person's chats", "50 MB"], peak))
    return "\n".join(format_table(head, rows) for head, rows in tables if rows)


def _select_sizes(figures: Figures, work: str) -> Figures:
    sizes = [name.rpartition(" ") for name in figures]
    return {f"{int(size):,}": figures[f"{work} {size}"] for name, _, size in sizes if name == work}


def _format_times(figures: Figures, titles: dict[str, str], release: str | None) -> list[list[str]]:
    rows = []
    for work, title in titles.items():
        if costs := list(_select_sizes(figures, work).values()):
            times = (f"{format_number(cost[OURS]['wall'])} ({format_number(cost[OURS]['cpu'])})" for cost in costs)
            rows.append([f"**{title}**, ms waited (CPU)", *times])
            if release:
                rows.append([f"times as fast as {release}", *(f"{cost['release']['cpu ratio']}" for cost in costs)])
    return rows


def _format_mebibytes(title: str, sizes: Figures, release: str | None) -> list[list[str]]:
    titles = {OURS: f"**{title}**, MiB"} | ({"release": f"of {release}"} if release else {})
    return [[title, *(f"{size[name]['MiB']:,.0f}" for size in sizes.values())] for name, title in titles.items()]
