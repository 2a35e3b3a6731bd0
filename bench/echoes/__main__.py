"""Measure the echo rule's false positives and misses: `python -m bench.echoes FOLDER`.

FOLDER contains a bare clone of each repository listed in `sources.py`. The rule was tuned on half 0 of the data, and
the manual reports the rates for half 1.
"""

from __future__ import annotations

import argparse
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, cast

from bench.echoes.histories import History, Probe, build_histories
from bench.echoes.languages import build_languages
from bench.echoes.later_messages import build_later_messages
from bench.echoes.partial import build_partial_changes
from mnemolog import Memory
from mnemolog.client import Role

_GROUPS = {
    "given": (build_histories, ("cli", "PrefEval", "BEAM", "LoCoMo", "LifeBench")),
    "later": (build_later_messages, ("cli", "PrefEval", "SGD")),
    "languages": (build_languages, ("xquad", "BSD", "JGLUE")),
    "partial": (build_partial_changes, ("xquad",)),
}
_COLUMNS = {
    "Innocent, taken": ("false", "innocent"),
    "Innocent, `possible`": ("offered", "innocent"),
    "Echoes missed": ("missed", "echoes"),
    "Missed, and not `possible`": ("unlisted", "echoes"),
}


def run_probes(memory: Memory, user: str, history: History) -> Iterator[tuple[Probe, set[int], set[int]]]:
    """Store a history and plan each probe. Yield the rows that would be removed, and those marked as possible."""
    stored: list[Any] = []
    for row in history.rows:
        if row.role in {"memory", "change"}:
            key = f"row{row.given[0] if row.given else len(stored)}"
            stored.append(memory.add(row.text, user=user, key=key, conversation=row.conversation))
        elif row.role == "call":
            call = {"id": f"call{len(stored)}", "type": "function", "function": {"name": "run", "arguments": row.text}}
            message = {"role": "assistant", "content": None, "tool_calls": [call]}
            stored += memory.conversation(row.conversation, user=user).add_many([message])
        else:
            given = [stored[number] for number in row.given] or None
            stored.append(
                memory.conversation(row.conversation, user=user).add(cast("Role", row.role), row.text, given=given)
            )
    numbers = {item.id: number for number, item in enumerate(stored)}
    for probe in history.probes:
        if probe.correction == "undo":
            undo = memory.undo(conversation=history.rows[probe.source].conversation, user=user)
            undone_numbers = {numbers[change.id] for change in undo.changes}
            yield probe, undone_numbers, {numbers[answer.id] for answer in undo.answers if answer.possible}
        else:
            erasure = memory.plan_erasure(user=user, about=stored[probe.source].id)
            yield probe, {numbers[item.id] for item in erasure.items}, {numbers[item.id] for item in erasure.possible}


def _format_share(part: int, total: int) -> str:
    return f"{100 * part / total:.1f} % of {total:,}" if total else ""


def main() -> None:
    """Print the rates of each set as a table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--half", type=int, choices=(0, 1), default=0)
    parser.add_argument("--group", choices=list(_GROUPS), action="append", help="measure only these; by default all")
    options = parser.parse_args()
    groups = [_GROUPS[name] for name in options.group or _GROUPS]
    repositories = sorted({name for _, names in groups for name in names})
    if missing := [name for name in repositories if not (options.folder / name / "HEAD").is_file()]:
        parser.error(f"{options.folder} has no bare clone named {', '.join(missing)}")
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    with Memory(":memory:", model="hashing") as memory:
        histories = (history for build, _ in groups for history in build(options.folder, options.half))
        for number, history in enumerate(histories):
            for probe, taken_turns, possible in run_probes(memory, f"person-{number}x", history):
                counts[f"{history.name} | {probe.correction}"].update(
                    innocent=len(probe.innocent),
                    false=len(probe.innocent & taken_turns),
                    offered=len(probe.innocent & possible),
                    echoes=len(probe.echoes),
                    missed=len(probe.echoes - taken_turns),
                    unlisted=len(probe.echoes - taken_turns - possible),
                )
    print(f"| Data | Plan | {' | '.join(_COLUMNS)} |\n|{'---|' * (2 + len(_COLUMNS))}")
    for name, count in counts.items():
        shares = (_format_share(count[part], count[total]) for part, total in _COLUMNS.values())
        print(f"| {name} | {' | '.join(shares)} |")


if __name__ == "__main__":
    main()
