"""Run the remaining recall, reading and grading steps for one benchmark folder."""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Container, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from bench.answers.journal import Journal, Record
from bench.answers.models import Model, Reading, Step
from bench.answers.people import Person, Question
from bench.answers.prompts import format_question
from bench.answers.scores import Score
from bench.answers.systems import Systems, run_calls
from mnemolog.client import Turn
from mnemolog.recall.packing.token_count import estimate_tokens

_MOST_ROUNDS = 3
_QUESTIONS_OF_A_CHAT = 20


class Run(NamedTuple):
    """A named system, so that two releases can share a folder."""

    name: str
    system: str


class Measure:
    """Runs the benchmark for a set of questions, storing contexts, answers and grades as it goes."""

    def __init__(self, folder: Path, people: Sequence[Person], model: Model, groups: int) -> None:
        """Split the questions among `groups` readers per run, and the same number of judges."""
        self._folder = folder
        self._asked = [(person, question) for person in people for question in person.questions]
        self._model = model
        self._groups = groups

    def read(self, run: Run, systems: Systems, tools: Sequence[Record]) -> None:
        """Ask the model each unanswered question of a run."""
        contexts = Journal(self._folder / "contexts" / f"{run.name}.jsonl")
        answers = self._open_answers(run)
        for person, question, group in self._iterate(f"{run.name}, reading", answers.records):
            if question.id in answers.records:
                continue
            if question.id not in contexts.records:
                contexts.add(question.id, text=systems.recall(run.system, person, question))

            context = contexts.records[question.id]["text"]
            request = format_question(question, context)
            reading = Reading(question.id, f"reader-{run.name}-{group}", request, tools, [], may_call=bool(tools))
            answer, steps = self._converse(reading, systems, person, question)
            if answer is not None:
                tokens = sum(map(estimate_tokens, [context, *(step.result for step in steps)]))
                answers.add(question.id, answer=answer, tokens=tokens, calls=[step.arguments for step in steps])

    def grade(self, runs: Sequence[Run]) -> list[tuple[Question, dict[str, Score]]]:
        """Grade the answers, and return the scores of questions that are graded in every run."""
        answers = {run.name: self._open_answers(run).records for run in runs}
        grades = Journal(self._folder / "grades.jsonl")
        scores: dict[str, tuple[Question, dict[str, Score]]] = {}
        for _, question, group in self._iterate("grading", scores):
            if not all(question.id in records for records in answers.values()):
                continue

            by_run = {name: records[question.id] for name, records in answers.items()}
            ids = {name: _identify(question, record["answer"]) for name, record in by_run.items()}
            ungraded = {ids[name]: by_run[name]["answer"] for name in ids if ids[name] not in grades.records}
            for identifier, points in self._model.grade(f"judge-{group}", question, ungraded).items():
                if _is_grade(points, question):
                    grades.add(identifier, share=sum(points) / len(points))
                else:
                    problem = f"needs {len(question.points)} points from 0 to 1, but the judge gave {points!r:.200}"
                    print(f"\n{identifier} {problem}", file=sys.stderr)

            if grades.records.keys() >= set(ids.values()):
                shares = {name: grades.records[identifier]["share"] for name, identifier in ids.items()}
                graded = {name: Score(shares[name], one["tokens"], len(one["calls"])) for name, one in by_run.items()}
                scores[question.id] = question, graded
        return [*scores.values()]

    def _converse(
        self, reading: Reading, systems: Systems, person: Person, question: Question
    ) -> tuple[str | None, list[Step]]:
        """Run a reader's tool calls until it answers, and return the answer and the calls made.

        The answer is None if a reply is still missing.
        """
        turn: Turn | None = None
        with ExitStack() as stack:
            while (reply := self._model.read(reading)) and reply.calls:
                turn = turn or stack.enter_context(systems.ask(person, question))
                rounds = [*reading.rounds, run_calls(turn, reply.calls)]
                reading = reading._replace(rounds=rounds, may_call=len(rounds) < _MOST_ROUNDS)
        return reply.answer if reply else None, [step for steps in reading.rounds for step in steps]

    def _iterate(self, label: str, done_ids: Container[str]) -> Iterator[tuple[Person, Question, int]]:
        """Yield the questions with their groups, and show progress based on `done_ids`.

        Each group gets few questions per person, so that one context rarely helps with another question.
        """
        done = 0
        for place, (person, question) in enumerate(self._asked):
            print(f"\r{label}: {done} of {len(self._asked)}", end="", file=sys.stderr, flush=True)
            yield person, question, (place + place // _QUESTIONS_OF_A_CHAT) % self._groups + 1
            done += question.id in done_ids
        print(f"\r{label}: {done} of {len(self._asked)}", file=sys.stderr)

    def _open_answers(self, run: Run) -> Journal:
        return Journal(self._folder / "answers" / f"{run.name}.jsonl")


def _identify(question: Question, answer: str) -> str:
    """Return an id that hides the answer's run. Identical answers share an id, and therefore a grade."""
    return hashlib.sha256(ascii((question, answer)).encode()).hexdigest()[:8]


def _is_grade(points: Any, question: Question) -> bool:
    if not isinstance(points, list) or len(points) != len(question.points):
        return False
    return all(isinstance(point, int | float) and 0 <= point <= 1 for point in points)
