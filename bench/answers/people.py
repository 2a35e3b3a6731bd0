"""Benchmark chats and questions, from the public data listed in `bench/README.md`."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from bench.recall.data import Turn, read_beam, read_locomo

_LOCOMO_KINDS = {1: "multi-hop", 2: "temporal", 3: "open-domain", 4: "single-hop"}
_LOCOMO_QUESTIONS = 40


class Question(NamedTuple):
    """A question, and the points that a correct answer must make. The id starts with the user, as in "beam3-17"."""

    id: str
    kind: str
    text: str
    points: list[str]

    @property
    def user(self) -> str:
        """The person asking."""
        return self.id.rpartition("-")[0]

    @property
    def source(self) -> str:
        """The data set: "locomo" or "beam"."""
        return self.user.rstrip("0123456789")


class Person(NamedTuple):
    """A person's history, and the questions about it."""

    user: str
    turns: list[Turn]
    questions: list[Question]

    @property
    def now(self) -> datetime:
        """When the questions are asked: a day after the last message."""
        return self.turns[-1].created + timedelta(days=1)


def read_locomo_people(path: Path, numbers: Iterable[int]) -> Iterator[Person]:
    """Yield chats of `locomo10.json`, each with a seeded sample of its answerable questions."""
    samples = json.loads(path.read_bytes())
    for number in numbers:
        user = f"locomo{number}"
        answerable = [asked for asked in samples[number]["qa"] if asked["category"] in _LOCOMO_KINDS]
        chosen = random.Random(user).sample(answerable, min(_LOCOMO_QUESTIONS, len(answerable)))
        questions = [
            Question(f"{user}-{place}", _LOCOMO_KINDS[one["category"]], one["question"], [f"It is: {one['answer']}"])
            for place, one in enumerate(chosen)
        ]
        yield Person(user, read_locomo(samples[number]).turns, questions)


def read_beam_people(folder: Path, numbers: Iterable[int]) -> Iterator[Person]:
    """Yield chats with all their questions from a BEAM folder, such as `chats/100K`."""
    for number in numbers:
        user = f"beam{number}"
        kinds = json.loads((folder / f"{number}/probing_questions/probing_questions.json").read_bytes())
        asked = [(kind, one) for kind in kinds for one in kinds[kind]]
        questions = [
            Question(f"{user}-{place}", kind, one["question"], one["rubric"]) for place, (kind, one) in enumerate(asked)
        ]
        yield Person(user, read_beam(folder / str(number)).turns, questions)


def replace_questions(people: Iterable[Person], path: Path) -> list[Person]:
    """Replace the people's questions with those in a JSON Lines file with `id`, `question` and `points`."""
    lines = [json.loads(line) for line in path.read_bytes().splitlines() if line.strip()]
    for line in lines:
        if not isinstance(line["points"], list) or not line["points"]:
            message = f"the `points` of {line['id']} must be a list of one or more texts"
            raise ValueError(message)

    questions = [Question(line["id"], line.get("kind", "own"), line["question"], line["points"]) for line in lines]
    return [person._replace(questions=[one for one in questions if one.user == person.user]) for person in people]
