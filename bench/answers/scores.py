"""Tabulate each run's mean grade by question kind, and the differences between runs."""

from __future__ import annotations

import math
import statistics
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from bench.answers.people import Question

_NORMAL_95 = 1.96


class Score(NamedTuple):
    """The fraction of points that an answer earned, and the tokens and calls that it used."""

    share: float
    tokens: int
    calls: int


def format_scores(scores: Sequence[tuple[Question, Mapping[str, Score]]]) -> str:
    """Return a Markdown table. Each question has a score for each run, and the first run is the reference."""
    runs = [*scores[0][1]]
    by_source: dict[str, list[tuple[str, Mapping[str, Score]]]] = defaultdict(list)
    for question, by_run in scores:
        by_source[question.source].append((question.kind, by_run))

    rows = [["Questions", "Count", *runs], ["---", *["--:"] * (len(runs) + 1)]]
    for source, graded in by_source.items():
        for kind in sorted({kind for kind, _ in graded}):
            some = [by_run for other, by_run in graded if other == kind]
            rows.append(_make_row(f"{source}, {kind}", some, "share", "{:.3f}"))

        everything = [by_run for _, by_run in graded]
        rows.append(_make_row(f"{source}, all", everything, "share", "{:.3f}"))
        gains = [_format_gain([one[run].share - one[runs[0]].share for one in everything]) for run in runs[1:]]
        rows.append([f"{source}, gain over {runs[0]}", "", "", *gains])
        rows.append(_make_row(f"{source}, tokens", everything, "tokens", "{:.0f}"))
        rows.append(_make_row(f"{source}, calls", everything, "calls", "{:.2f}"))
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def _make_row(label: str, scores: Sequence[Mapping[str, Score]], field: str, form: str) -> list[str]:
    means = [statistics.fmean(getattr(by_run[run], field) for by_run in scores) for run in scores[0]]
    return [label, str(len(scores)), *map(form.format, means)]


def _format_gain(differences: Sequence[float]) -> str:
    """Return the mean of paired differences, with its 95 % interval."""
    mean = f"{statistics.fmean(differences):+.3f}"
    if len(differences) == 1:
        return mean
    return f"{mean} ± {_NORMAL_95 * statistics.stdev(differences) / math.sqrt(len(differences)):.3f}"
