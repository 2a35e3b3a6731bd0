"""The part of `bench.shared` that asks questions about unmodified public handbook pages.

After a `# page` line, each line of `handbook_questions.txt` is `kind | question | need | …`. A need is a string,
`a & b` (both on one line of the context) or `a > b` (in this order). Case, emphasis and link targets are ignored.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from pathlib import Path
from statistics import mean
from typing import NamedTuple

from bench.recall.data import Chat
from mnemolog import SHARED, Memory
from mnemolog.client.importer import import_items, read_exports

UNASKED_PAGES = (
    "18F/pages/tools/google-calendar.md",
    "18F/pages/travel-and-leave/going-out-of-office.md",
    "basecamp/getting-started.md",
    "basecamp/how-we-work.md",
    "basecamp/managing-work-devices.md",
    "basecamp/our-rituals.md",
    "madetech/company/welcome_pack.md",
    "madetech/guides/mentorship/README.md",
)
_KINDS = {
    "all that the answer needs": {"table", "conditions", "steps", "paragraph", "title"},
    "the same, for tables and conditions": {"table", "conditions"},
    "the same, for steps": {"steps"},
    "the same, for paragraphs and titles": {"paragraph", "title"},
}
_SIGN_OF_A_PART = re.compile("…|incomplete")
_MESSAGES, _PERSONAL_QUESTIONS = 150, 30
_TOKEN_CHARACTERS = 4


class Question(NamedTuple):
    """A question about a page, and the strings that its answer needs."""

    page: str
    kind: str
    text: str
    needs: list[str]


def read_questions() -> Iterator[Question]:
    """Yield the model-written questions."""
    page = ""
    for line in Path(__file__).with_name("handbook_questions.txt").read_text("utf-8").splitlines():
        if line.startswith("# "):
            page = line.removeprefix("# ")
        elif line:
            kind, text, *needs = line.split(" | ")
            yield Question(page, kind, text, needs)


def measure_handbook(folder: Path, chat: Chat) -> list[list[str]]:
    """Return the table rows. The user also has the start of `chat`, which competes for the budget."""
    questions = list(read_questions())
    pages = dict.fromkeys([*(question.page for question in questions), *UNASKED_PAGES])
    with Memory(":memory:", settings={"shared": True}) as memory:
        import_items(memory, read_exports([folder / page for page in pages]), user=SHARED)
        for name, turns in groupby(chat.turns[:_MESSAGES], key=lambda turn: turn.conversation):
            memory.conversation(name, user="ann").add_many([{"role": turn.role, "text": turn.text} for turn in turns])
        for user in (SHARED, "ann"):
            memory.wait_indexed(user=user)
        asked = [(question, _recall_shared(memory, question.text)) for question in questions]
        personal = [_recall_shared(memory, question) for question, _ in chat.questions[:_PERSONAL_QUESTIONS]]

    figures: dict[str, Sequence[float]] = {
        label: [_is_whole(question, lines) for question, lines in asked if question.kind in kinds]
        for label, kinds in _KINDS.items()
    }
    figures["a list is incomplete without a sign"] = [
        _is_silently_incomplete(question, lines)
        for question, lines in asked
        if question.kind in {"conditions", "steps"}
    ]
    figures["shared tokens of its questions"] = [_count_tokens(lines) for _, lines in asked]
    figures["shared tokens of personal questions"] = list(map(_count_tokens, personal))
    return [[f"handbook: {label}", str(len(values)), "", f"{mean(values):.3f}"] for label, values in figures.items()]


def _recall_shared(memory: Memory, question: str) -> list[str]:
    return [_fold(item.text) for item in memory.context(question, user="ann").items if item.shared]


def _is_whole(question: Question, lines: Sequence[str]) -> bool:
    return all(_is_met(need, lines) for need in question.needs)


def _is_met(need: str, lines: Sequence[str]) -> bool:
    strings = _split_need(need)
    if " > " in need:
        return bool(re.search(".*".join(map(re.escape, strings)), " ".join(lines)))
    return any(all(string in line for string in strings) for line in lines)


def _is_silently_incomplete(question: Question, lines: Sequence[str]) -> bool:
    strings = [string for need in question.needs for string in _split_need(need)]
    partial_lines = [line for line in lines if any(string in line for string in strings)]
    return (
        bool(partial_lines) and not _is_whole(question, lines) and not any(map(_SIGN_OF_A_PART.search, partial_lines))
    )


def _split_need(need: str) -> list[str]:
    return list(map(_fold, re.split(" [&>] ", need)))


def _fold(text: str) -> str:
    text = re.sub(r"\]\([^)]*\)|[\[\]*_`]", "", text.replace("\u2019", "'"))
    return " ".join(text.casefold().split())


def _count_tokens(lines: Sequence[str]) -> float:
    return sum(map(len, lines)) / _TOKEN_CHARACTERS
