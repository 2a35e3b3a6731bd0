"""Show the progress of an undo, and of a plan that is waiting for the workers.

A single request can't report progress, so we undo a shared memory in parts, each covering the answers from one period.
All parts share one id, and a retry skips finished work.

An *echo* is an answer that repeats what is undone. A *reversal* (`of`) is the undo of an undo.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from datetime import datetime
from functools import cache
from itertools import pairwise
from operator import attrgetter
from typing import Any

from mnemolog.client import SHARED, Memory, Undone, UndoPlan
from mnemolog.client.catching_up import Lag, on_lag
from mnemolog.client.corrections import apply_undo, preview_undo
from mnemolog.process.progress_bar import ProgressBar

_LEAST_PART_ANSWERS = 100
_MOST_PARTS = 10
"""The maximum number of requests per undo. Each rereads the earlier ones' changes, so more would be slower."""


@contextmanager
def show_waiting() -> Iterator[None]:
    """Show a progress bar whenever a plan requested inside this block has to wait for the workers to catch up."""
    totals: dict[str, int] = {}
    with ExitStack() as stack:
        open_bar = cache(lambda: stack.enter_context(ProgressBar(at_once=True)))

        def show(lag: Lag) -> None:
            total = totals.setdefault(lag.cutoff, lag.waiting)
            open_bar().update(f"waiting for the {lag.stage}", total - lag.waiting, total)

        stack.callback(on_lag.reset, on_lag.set(show))
        yield


def apply_with_progress(
    memory: Memory, plan: UndoPlan, conditions: Mapping[str, Any], choices: Mapping[str, list[str]]
) -> Undone:
    """Apply the plan for these conditions, and return the result. Raises the errors of `plan.apply`.

    `conditions` are the arguments of `Memory.undo`, and `choices` those of `plan.apply`: `leave_out` and `include`.
    """
    times = _list_answer_times(plan, conditions.get("answers_until"))
    part_size = max(_LEAST_PART_ANSWERS, math.ceil(len(times) / _MOST_PARTS))
    # Only split large undos of shared memories. Reversals can't be split, and the ids in `choices` must be validated
    # against the whole plan.
    if conditions["user"] != SHARED or conditions["of"] or choices or len(times) <= part_size:
        with show_waiting():
            return plan.apply(**choices)

    bounds = [conditions.get("answers_since"), *times[part_size::part_size], conditions.get("answers_until")]
    parts: list[Undone] = []
    with ProgressBar(at_once=True) as bar:
        bar.update("answers", 0, len(times))
        for since, until in pairwise(bounds):
            preview = preview_undo(**{**conditions, "answers_since": since, "answers_until": until})
            parts.append(memory.send(apply_undo(preview, plan)))
            bar.update("answers", min(len(parts) * part_size, len(times)), len(times))
    return _join_parts(plan, parts)


def _list_answer_times(plan: Undone, until: str | None) -> list[datetime]:
    """Return the creation times of the plan's answers, excluding any indirect echoes after `until`."""
    return [
        answer.created for answer in plan.answers if until is None or answer.created <= datetime.fromisoformat(until)
    ]


def _join_parts(plan: Undone, parts: Sequence[Undone]) -> Undone:
    """Merge the results of a split undo. An answer counts as an echo if any part reported it as one."""
    answers = [answer for part in parts for answer in part.answers]
    # Echoes sort last, so they overwrite the other entries of the same answer.
    by_id = {answer.id: answer for answer in sorted(answers, key=lambda answer: (answer.echo, answer.possible))}
    return replace(
        parts[0],
        changes=[change for part in parts for change in part.changes],
        conflicts=list({conflict.id: conflict for part in parts for conflict in part.conflicts}.values()),
        answers=sorted(by_id.values(), key=lambda answer: answer.created),
        warnings=plan.warnings,
        actions=sorted(dict.fromkeys(action for part in parts for action in part.actions), key=attrgetter("created")),
    )
