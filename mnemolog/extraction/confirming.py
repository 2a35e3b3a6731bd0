"""Confirm that a new sentence repeats or outdates a memory, by a plain question about that one pair.

A small model chooses the first candidate of a list, whatever that candidate says. Another model may give the same
answer to every pair, so control questions with known answers follow. In doubt, both memories stay.

Each question has two options. With three, SmolLM2-1.7B-Instruct called nearly every note outdated. Each
example shifts that model's answers, so measure a change in both directions: `python -m bench.learning --measure pairs`.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

from mnemolog.extraction.model import InvalidAnswer, Meter, ModelReader, Prompt, format_json

_log = logging.getLogger(__name__)


class _Question(NamedTuple):
    """A question about a pair. The first of its `options` keeps the old note, and the second retires it."""

    instructions: str
    options: tuple[str, str]
    examples: Sequence[tuple[str, str, str]]


_IS_OUTDATED = _Question(
    'You get an old and a new note about a user. Answer "outdated" if the new note shows that the old note is no longer'
    ' true. Answer "valid" if the old note can still be true. Answer with JSON alone.',
    ("valid", "outdated"),
    (
        ("The user owns a boat.", "The user sold the van.", "valid"),
        ("The user owns a van.", "The user sold the van.", "outdated"),
        ("The user speaks Polish.", "The user speaks Greek.", "valid"),
        ("The user has a brother.", "The user collects stamps.", "valid"),
        ("The user is a baker.", "The user is a pilot now.", "outdated"),
    ),
)
_IS_REPEATED = _Question(
    'You get an old and a new note about a user. Answer "same" if the new note says all that the old note says.'
    ' Answer "different" if it does not. Answer with JSON alone.',
    ("different", "same"),
    (
        ("The user speaks Polish.", "The user speaks Greek.", "different"),
        ("The user bakes bread for a living.", "The user is a baker.", "same"),
        ("The user owns a red van and a boat.", "The user owns a van.", "different"),
    ),
)
_CONTROLS = (
    ("The user has a cousin.", "The user collects coins."),
    ("The user speaks Welsh.", "The user owns a ladder."),
    ("The user was born in Oslo.", "The user grows tomatoes."),
    ("The user can swim.", "The user's uncle is a judge."),
)
"""Pairs of unrelated notes, for the control questions."""


async def confirm_pair(reader: ModelReader, old: str, new: str, meter: Meter, *, repeats: bool) -> bool:
    """Tell whether the model agrees that `new` repeats `old`, or else outdates it. Raises ModelUnavailable."""
    return await _ask(reader, old, new, meter, repeats=repeats) is True


async def pass_controls(reader: ModelReader, meter: Meter, *, repeats: bool) -> bool:
    """Tell whether the model denies that unrelated notes repeat, or else outdate, each other.

    Raises ModelUnavailable.
    """
    for old, new in _CONTROLS:
        if await _ask(reader, old, new, meter, repeats=repeats) is not False:
            _log.warning("the model %s fails a control question, so old memories stay beside the new", reader.model)
            return False
    return True


def make_confirmation(old: str, new: str, *, repeats: bool = False) -> Prompt:
    """Return the prompt that asks whether `new` outdates `old`, or whether it `repeats` it."""
    question = _IS_REPEATED if repeats else _IS_OUTDATED
    examples = [(_format_pair(*pair), format_json({"old": verdict})) for *pair, verdict in question.examples]
    field = {"type": "string", "enum": list(question.options)}
    schema = {"type": "object", "properties": {"old": field}, "required": ["old"], "additionalProperties": False}
    return Prompt(question.instructions, examples, _format_pair(old, new), schema)


async def _ask(reader: ModelReader, old: str, new: str, meter: Meter, *, repeats: bool) -> bool | None:
    """Return whether the model would retire the old note, or None if its answer cannot be used."""
    parse = partial(_parse_verdict, _IS_REPEATED if repeats else _IS_OUTDATED)
    try:
        return await reader.ask(make_confirmation(old, new, repeats=repeats), parse, meter)
    except InvalidAnswer as error:
        _log.warning("the model cannot compare two memories, so both stay: %s", error)
        return None


def _format_pair(old: str, new: str) -> str:
    """Format two notes with one line each, so that neither can pass for the other."""
    return f"Old: {' '.join(old.split())}\nNew: {' '.join(new.split())}"


def _parse_verdict(question: _Question, answer: Mapping[str, object]) -> bool:
    """Return whether the answer retires the old note. Raises ValueError for an answer that was not offered."""
    return bool(question.options.index(str(answer.get("old")).strip().lower()))
