"""Build histories in which part of a memory is changed and the change is then undone.

A memory is an XQuAD paragraph. The original is the wrong version, and the true version replaces one answer with another
from the data set. The echoes are that answer and its sentence. Innocent answers also saw the wrong version, but repeat
only what is still true: the corrected sentence, and the answers to the other questions, alone and in their sentences.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from random import Random

from bench.echoes.histories import History
from bench.echoes.languages import Case, make_case
from bench.echoes.sources import load_json

_LONGEST_PART = 30


def build_partial_changes(folder: Path, half: int) -> Iterator[History]:
    """Yield the histories for one half of the articles, one per paragraph and kind of change."""
    articles = load_json(folder / "xquad", "xquad.en.json")["data"][half::2]
    by_paragraph = [
        [make_case(paragraph["context"], entry) for entry in paragraph["qas"]]
        for article in articles
        for paragraph in article["paragraphs"]
    ]

    dice = Random(half)
    for name, is_figure in (("XQuAD, a wrong figure", True), ("XQuAD, a wrong phrase", False)):
        parts = [case.answer for cases in by_paragraph for case in cases if _is_part(case, is_figure=is_figure)]
        for cases in by_paragraph:
            candidates = [case for case in cases if _is_part(case, is_figure=is_figure)]
            true_parts = [part for part in parts if part not in cases[0].paragraph]
            if candidates and true_parts:
                yield _build_change(name, dice.choice(candidates), dice.choice(true_parts), cases)


def _is_part(case: Case, *, is_figure: bool) -> bool:
    """Return whether an answer is short, occurs once in its paragraph, and is of this kind."""
    has_digit = any(character.isdigit() for character in case.answer)
    return has_digit == is_figure and len(case.answer) <= _LONGEST_PART and case.paragraph.count(case.answer) == 1


def _build_change(name: str, wrong: Case, true_part: str, cases: list[Case]) -> History:
    history = History(name)
    memory = history.add_row("memory", wrong.paragraph.replace(wrong.answer, true_part))
    change = history.add_row("change", wrong.paragraph, given=[memory])
    echoes = [history.add_turn((wrong.question, text), [change]) for text in (wrong.answer, wrong.sentence)]

    turns = [(case.question, text) for case in cases for text in (case.answer, case.sentence)]
    true_turns = [turn for turn in turns if wrong.answer not in turn[1]]
    true_turns.append((wrong.question, wrong.sentence.replace(wrong.answer, true_part)))
    innocent = [history.add_turn(turn, [change]) for turn in true_turns]

    history.add_probes(change, echoes, innocent, ["undo"])
    return history
