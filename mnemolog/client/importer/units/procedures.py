"""Find the passages that belong to one procedure.

Steps are recognized by numbers that count up from 1, in list items, paragraphs, headings or labels. Everything between
two steps also belongs to the procedure.

A *passage* is a group of blocks that belong together (`passages.py`). A *scope* is a heading, step or container label,
and a *path* lists the scopes around a passage (`outline.py`). A scope that is *apart* starts its own section.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from mnemolog.client.importer.markup.numbering import StepNumber, find_step_number, is_question
from mnemolog.client.importer.units.outline import Path, find_common_path, is_in_step
from mnemolog.client.importer.units.passages import Passage

_MAX_STEP_PASSAGES = 100
"""Numbered items that are more than this many passages apart are chapters rather than steps."""
_ALTERNATIVES = frozenset(("option", "method", "alternative", "example", "scenario", "case", "solution", "figure"))
"""Words that introduce numbered alternatives rather than steps, as in "Option 2".

If a word is missing from this list, we just join more text than necessary.
"""


@dataclass(slots=True)
class PlacedPassage:
    """A passage and its position in the page's outline."""

    path: Path
    passage: Passage
    is_in_procedure: bool = False


class _Step(NamedTuple):
    """A numbered step that spans `passages[start:end]`."""

    label: StepNumber
    path: Path
    start: int
    end: int


def join_procedures(passages: Sequence[PlacedPassage]) -> None:
    """Flag the passages that belong to procedures, and keep their scopes in one section."""
    for placed in passages:
        placed.is_in_procedure = is_in_step(placed.path)

    for step, next_step in _pair_steps(passages):
        depth = len(find_common_path([step.path, next_step.path]))
        for placed in passages[step.start : next_step.end]:
            _include(placed, depth)

    _include_final_containers(passages)


def _include_final_containers(passages: Sequence[PlacedPassage]) -> None:
    """Include the containers that a final step introduces, such as a tab per system after "3. Run the installer:"."""
    step_path = None
    for previous, placed in pairwise(passages):
        if step_path is None and previous.is_in_procedure and _list_lines(previous.passage)[-1].endswith(":"):
            step_path = previous.path
        if step_path is not None and _is_in_container(placed.path, step_path):
            _include(placed, len(step_path))
        else:
            step_path = None


def _include(placed: PlacedPassage, depth: int) -> None:
    """Mark a passage as part of a procedure, so that its inner scopes don't start new sections."""
    placed.is_in_procedure = True
    for scope in placed.path[depth:]:
        scope.is_apart = False


def _is_in_container(path: Path, outer: Path) -> bool:
    depth = len(outer)
    return len(path) > depth and path[:depth] == outer and path[depth].kind == "label"


def _pair_steps(passages: Sequence[PlacedPassage]) -> Iterator[tuple[_Step, _Step]]:
    """Yield pairs of consecutive steps, even if they are under different headings."""
    siblings: dict[tuple[Path, StepNumber], _Step] = {}
    latest: _Step | None = None
    for step in _list_steps(passages):
        word, number = step.label
        previous_label = StepNumber(word, number - 1)
        previous = siblings.get((step.path, previous_label))
        if previous is None and latest is not None and latest.label == previous_label:
            previous = latest
        if previous is None:  # Allow for one skipped number.
            previous = siblings.get((step.path, StepNumber(word, number - 2)))

        if previous is not None and step.start - previous.start <= _MAX_STEP_PASSAGES:
            yield previous, step
        # Only track numbers that start or continue a sequence, so that a stray "7." is ignored.
        if previous is not None or number <= 1:
            siblings[step.path, step.label] = latest = step


def _list_steps(passages: Sequence[PlacedPassage]) -> Iterator[_Step]:
    ends = {scope: index + 1 for index, placed in enumerate(passages) for scope in placed.path}
    for index, placed in enumerate(passages):
        for depth, scope in enumerate(placed.path):
            end = ends.pop(scope, None)  # Pop the scope, so that it is only yielded for its first passage.
            if end is not None and (label := _read_number(scope.text)):
                yield _Step(label, placed.path[:depth], index, end)

        for line in _list_lines(placed.passage):
            if label := _read_number(line):
                yield _Step(label, placed.path, index, index + 1)


def _read_number(line: str) -> StepNumber | None:
    """Return a step's number. Alternatives and numbered FAQ questions are not steps."""
    number = find_step_number(line)
    return None if number is None or number.word in _ALTERNATIVES or is_question(line) else number


def _list_lines(passage: Passage) -> list[str]:
    items = [] if passage.is_table else passage.pieces
    return [*passage.lead.split("\n"), *(item.partition("\n")[0] for item in items)]
