"""Build histories in other languages and scripts.

In XQuAD and JSQuAD, a statement is a sentence of an article, and its echo is the short answer to a question about it.
Innocent answers are sentences and whole paragraphs of other articles. BSD has dialogues, and so only innocent answers.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from bench.echoes.histories import ERASURE_ONLY, History
from bench.echoes.sources import Turn, load_json

_XQUAD = {"en": "English", "ar": "Arabic", "hi": "Hindi", "ru": "Russian", "th": "Thai", "vi": "Vietnamese"}
_SENTENCE_END = re.compile("[.!?] |[\u0964\u3002]|\\[SEP\\]")
_REACH = 80
"""The maximum sentence length on each side of an answer, in characters. Thai has no full stop."""
_EARLIER_TURNS = (0, 0, 60) * 2
_SOURCES, _INNOCENT_ANSWERS = 10, 20
_LEAST_CHARACTERS = 15


class Case(NamedTuple):
    """A question, its short answer, and the sentence and paragraph containing the answer."""

    question: str
    answer: str
    sentence: str
    paragraph: str


def build_languages(folder: Path, half: int) -> Iterator[History]:
    """Yield the histories of one half of the articles and dialogues."""
    for code, language in _XQUAD.items():
        articles = load_json(folder / "xquad", f"xquad.{code}.json")["data"][half::2]
        yield from _build_articles(f"XQuAD, {language}", articles, Random(half))
    articles = load_json(folder / "JGLUE", "datasets/jsquad-v1.3/valid-v1.3.json")["data"][half::2]
    yield from _build_articles("JSQuAD, Japanese", articles, Random(half))
    yield from _build_dialogues(load_json(folder / "BSD", ("dev.json", "test.json")[half]), Random(half))


def _build_articles(name: str, articles: list[Any], dice: Random) -> Iterator[History]:
    by_article = [
        [make_case(paragraph["context"], entry) for paragraph in article["paragraphs"] for entry in paragraph["qas"]]
        for article in articles
    ]
    for earlier_turns in _EARLIER_TURNS:
        dice.shuffle(by_article)
        cases = [dice.choice(article) for article in by_article[:_SOURCES]]
        others = [case for article in by_article[_SOURCES:] for case in article]
        turns = [
            (case.question, case.paragraph if number % 2 else case.sentence)
            for number, case in enumerate(dice.sample(others, _INNOCENT_ANSWERS + earlier_turns))
        ]
        history = History(name, turns[_INNOCENT_ANSWERS:])
        sources = [history.add_row("memory", case.sentence) for case in cases]
        echoes = [history.add_turn((case.question, case.answer), sources) for case in cases]
        innocent = [history.add_turn(turn, sources) for turn in turns[:_INNOCENT_ANSWERS]]
        for source, echo in zip(sources, echoes, strict=True):
            history.add_probes(source, [echo], {*echoes, *innocent} - {echo}, ERASURE_ONLY)
        yield history


def make_case(paragraph: str, entry: Any) -> Case:
    """Build a case from one question about a paragraph."""
    answer = entry["answers"][0]
    start = answer["answer_start"]
    end = start + len(answer["text"])
    before = _SENTENCE_END.split(paragraph[max(0, start - _REACH) : start])[-1]
    after = _SENTENCE_END.split(paragraph[end : end + _REACH])[0]
    # Cutting at `_REACH` may split a word.
    before = before.split(" ", 1)[-1] if len(before) == _REACH else before
    after = after.rsplit(" ", 1)[0] if len(after) == _REACH else after
    return Case(entry["question"], answer["text"], f"{before}{answer['text']}{after}".strip(), paragraph)


def _build_dialogues(dialogues: list[Any], dice: Random) -> Iterator[History]:
    """Build histories whose innocent answers are one to four utterances from an unrelated dialogue."""
    scenes = [[line["ja_sentence"] for line in dialogue["conversation"]] for dialogue in dialogues]

    def choose_turn(lines: list[str]) -> Turn:
        start = dice.randrange(len(lines) - 1)
        return lines[start], "".join(lines[start + 1 : start + 1 + dice.randint(1, 4)])

    for earlier_turns in _EARLIER_TURNS:
        dice.shuffle(scenes)
        turns = [choose_turn(lines) for lines in dice.choices(scenes[_SOURCES:], k=_INNOCENT_ANSWERS + earlier_turns)]
        history = History("BSD, Japanese", turns[_INNOCENT_ANSWERS:])
        statements = [
            dice.choice([line for line in lines if len(line) >= _LEAST_CHARACTERS]) for lines in scenes[:_SOURCES]
        ]
        sources = [history.add_row("memory", statement) for statement in statements]
        innocent = [history.add_turn(turn, sources) for turn in turns[:_INNOCENT_ANSWERS]]
        for source in sources:
            history.add_probes(source, (), innocent, ERASURE_ONLY)
        yield history
