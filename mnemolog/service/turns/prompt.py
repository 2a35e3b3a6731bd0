"""Arrange a transcript as a prompt that every model API takes.

It has at most one system message. Then the roles alternate, from the person's side to the question.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Any

from mnemolog.domain.model_apis.parts import get_text
from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.speech import NO_WORDS, extract_speech
from mnemolog.service.turns.models import PromptMessage

_OPENING = "[…]"
"""Stands for the person before a greeting, or before an answer whose question is not in the prompt."""
_PARAGRAPH = "\n\n"
_RESPONSES_TYPES = ("input_text", "input_image", "input_file")


def build_prompt(
    instructions: str | None, context: str, rows: Sequence[MessageRow], question: str | list[Any]
) -> list[PromptMessage]:
    """Return the prompt for a question that follows `rows`."""
    question_ids = _map_to_questions(rows)
    rows = [
        row for row in _order_by_turn(rows, question_ids) if not row.get("withdrawn") and row["content"] != NO_WORDS
    ]
    system_texts = [instructions or "", *(row["content"] for row in rows if row["role"] == "SYSTEM"), context]
    system = _join_paragraphs(system_texts)
    speeches = _list_speeches(rows, question_ids)
    runs = [(role, [text for _, text in run]) for role, run in groupby(speeches, itemgetter(0))]
    unanswered = runs.pop()[1] if runs and runs[-1][0] == "user" else []
    messages: list[tuple[str, Any]] = [("system", system)] if system else []
    messages += [(role, _join_paragraphs(texts)) for role, texts in runs]
    messages.append(("user", _add_unanswered(unanswered, question)))
    return [PromptMessage.model_validate({"role": role, "content": content}) for role, content in messages]


def _map_to_questions(rows: Sequence[MessageRow]) -> dict[str, str]:
    """Return the id of each row's question. The first row stands in for an unnamed one that is older than all."""
    question_ids = {}
    last_id = rows[0]["id"] if rows else ""
    for row in rows:
        if row["role"] == "USER":
            last_id = row["id"]
        question_ids[row["id"]] = last_id if row["role"] == "USER" else row.get("question", last_id)
    return question_ids


def _order_by_turn(rows: Sequence[MessageRow], question_ids: Mapping[str, str]) -> list[MessageRow]:
    """Move each answer before the next question. It is stored later if turns overlap, or if it was regenerated."""
    questions = [row for row in rows if row["role"] == "USER"]
    turns = {row["id"]: sum(question["number"] <= row["number"] for question in questions) for row in rows}

    def find_turn(row: MessageRow) -> tuple[int, str]:
        question_id = question_ids[row["id"]]
        # Ids begin with their time, so a missing question is either older than all rows, or erased.
        turn = turns.get(question_id, 0 if question_id < rows[0]["id"] else turns[row["id"]])
        return turn, "" if turn and question_id in turns else question_id

    return sorted(rows, key=find_turn)


def _list_speeches(rows: Sequence[MessageRow], question_ids: Mapping[str, str]) -> list[tuple[str, str]]:
    """Return roles and texts. An answer whose question is not shown gets an opening, so that it joins no other turn."""
    speeches = []
    shown_id = None
    for row in rows:
        # Model APIs refuse a tool's result without its call, so neither is speech.
        if not (speech := extract_speech(row)).strip():
            continue
        if row["role"] == "ASSISTANT" and question_ids[row["id"]] != shown_id:
            speeches.append(("user", _OPENING))
        shown_id = question_ids[row["id"]]
        speeches.append((row["role"].lower(), speech))
    return speeches


def _join_paragraphs(texts: Sequence[str]) -> str:
    """A text that was sent again, because no answer came, stands once."""
    return _PARAGRAPH.join(text for text, _ in groupby(texts) if text.strip())


def _add_unanswered(unanswered: Sequence[str], question: str | list[Any]) -> str | list[Any]:
    """Put the questions that have no answer before the new one. In a list, they are one more part at its beginning."""
    if not unanswered:
        return question
    if isinstance(question, str):
        return _join_paragraphs([*unanswered, question])
    return [_make_text_part(_join_paragraphs(unanswered), question), *question]


def _make_text_part(text: str, parts: Sequence[Any]) -> Any:
    """Return a part in the form of the API that `parts` are written for."""
    if all(isinstance(part, str) for part in parts):
        return text
    text_parts = [part for part in parts if isinstance(part, Mapping) and get_text(part) is not None]
    types = [part.get("type") for part in text_parts or parts if isinstance(part, Mapping)]
    if not any(types):
        return {"text": text}
    return {"type": "input_text" if any(kind in _RESPONSES_TYPES for kind in types) else "text", "text": text}
