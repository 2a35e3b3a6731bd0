"""Confirm that a new sentence repeats or outdates a memory, by a plain question about that one pair.

A small model chooses the first candidate of a list, whatever it says. Another model may give the same answer to every
pair, so control questions follow, whose answer is known. In doubt, both memories stay.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

from mnemolog.extraction.model import InvalidAnswer, Meter, ModelReader, Prompt, format_json

_log = logging.getLogger(__name__)
_VALID, _OUTDATED, _SAME = _VERDICTS = ("valid", "outdated", "same")
_INSTRUCTIONS = f"""\
You get an old and a new note about a user. Answer "{_OUTDATED}" if the new note shows that the old note is no longer \
true, "{_SAME}" if both say the same, and "{_VALID}" if the old note can still be true. Answer with JSON alone."""
_EXAMPLES = (
    ("The user owns a boat.", "The user sold the van.", _VALID),
    ("The user owns a van.", "The user sold the van.", _OUTDATED),
    ("The user speaks Polish.", "The user speaks Greek.", _VALID),
    ("The user rents a flat in Quito.", "The user rents a flat in Accra.", _OUTDATED),
    ("The user is fond of figs.", "The user is fond of kites.", _VALID),
    ("The user bakes bread for a living.", "The user is a baker.", _SAME),
    ("The user is a baker.", "The user's aunt is a pilot.", _VALID),
    ("The user is a baker.", "The user is a pilot now.", _OUTDATED),
    ("The user is fond of figs.", "The user gave up rowing.", _VALID),
)
_CONTROLS = (
    ("The user has a brother.", "The user collects stamps."),
    ("The user speaks Welsh.", "The user owns a ladder."),
    ("The user was born in Oslo.", "The user grows tomatoes."),
    ("The user can swim.", "The user's uncle is a judge."),
)
"""The old note of each pair is plainly still valid."""
_SCHEMA = {
    "type": "object",
    "properties": {"old": {"type": "string", "enum": list(_VERDICTS)}},
    "required": ["old"],
    "additionalProperties": False,
}


async def confirm_pair(reader: ModelReader, old: str, new: str, meter: Meter, *, repeats: bool) -> bool:
    """Tell whether the model agrees that `new` repeats `old`, or else outdates it. Raises ModelUnavailable."""
    return await _ask(reader, old, new, meter) == (_SAME if repeats else _OUTDATED)


async def pass_controls(reader: ModelReader, meter: Meter) -> bool:
    """Tell whether the model keeps notes that are plainly still true. Raises ModelUnavailable."""
    for old, new in _CONTROLS:
        if await _ask(reader, old, new, meter) != _VALID:
            _log.warning("the model %s fails a control question, so old memories stay beside the new", reader.model)
            return False
    return True


def make_confirmation(old: str, new: str) -> Prompt:
    """Return the prompt that asks about one pair."""
    examples = [(_format_pair(*pair), format_json({"old": verdict})) for *pair, verdict in _EXAMPLES]
    return Prompt(_INSTRUCTIONS, examples, _format_pair(old, new), _SCHEMA)


async def _ask(reader: ModelReader, old: str, new: str, meter: Meter) -> str | None:
    try:
        return await reader.ask(make_confirmation(old, new), _parse_verdict, meter)
    except InvalidAnswer as error:
        _log.warning("the model cannot compare two memories, so both stay: %s", error)
        return None


def _format_pair(old: str, new: str) -> str:
    return f"Old: {format_json(old)}\nNew: {format_json(new)}"


def _parse_verdict(answer: Mapping[str, object]) -> str:
    """Raises ValueError for an answer that was not offered."""
    return _VERDICTS[_VERDICTS.index(str(answer.get("old")).strip().lower())]
