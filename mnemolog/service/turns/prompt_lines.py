"""Convert the entries chosen by `window.py` to prompt lines, adding labels before the questions.

A label looks like `[2026-03-01] [from Odile]`. The date is shown after a pause, and the name is shown if there are
several speakers.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from itertools import pairwise

from mnemolog.domain.chat.look_alikes import defuse_blocks
from mnemolog.domain.chat.transcript import read_metadata
from mnemolog.domain.references import BY_PERSON
from mnemolog.domain.values.times import SECOND, from_datetime
from mnemolog.service.turns.prompt import GAP, Line
from mnemolog.service.turns.window import PAUSE, Choice, Entry, format_name, get_timestamp


def list_lines(choice: Choice, now: datetime | None, speaker: str | None = None) -> tuple[list[Line], str]:
    """Return the lines of the prompt's history, and the label for the new question, which `speaker` is asking.

    If `now` is given, a question that follows a long pause is labelled with its date, in the time zone of `now`.
    """
    entries = [*choice.opening, *choice.end]
    questions = [entry for entry in entries if entry.is_question]
    dates = _list_dates(questions, now)
    names = _list_names([*(entry.row.get("name") for entry in questions), speaker])
    labels = [f"{date} {name}".strip() for date, name in zip(dates, names, strict=True)]
    label_of = dict(zip(questions, labels, strict=False))  # the last label is the new question's

    lines = []
    for entry in entries:
        # Put labels in user messages, because the model would imitate them if they were in its own.
        if choice.has_gap and choice.opening and choice.end and entry is choice.end[0]:
            lines.append(Line("user", GAP, entry.turn))
        if label := label_of.get(entry):
            lines.append(Line("user", label, entry.turn))
        lines.append(_make_line(entry))
    return lines, labels[-1]


def _make_line(entry: Entry) -> Line:
    """Return an entry as a prompt line. Steps and untrusted system messages get the role "user"."""
    if entry.row["role"] == "SYSTEM" and read_metadata(entry.row, BY_PERSON):
        return Line("user", defuse_blocks(entry.text), entry.turn)
    return Line("user" if entry.steps else entry.row["role"].lower(), entry.text, entry.turn)


def _list_dates(questions: Sequence[Entry], now: datetime | None) -> list[str]:
    """Return a date or "" for each question, and for the new one.

    Questions after a pause are dated. If there is any pause, the first question is dated too.
    """
    if now is None:
        return [""] * (len(questions) + 1)
    timestamps = [*map(get_timestamp, questions), from_datetime(now)]
    pauses = [later - earlier > PAUSE for earlier, later in pairwise(timestamps)]
    return [
        f"[{datetime.fromtimestamp(timestamp / SECOND, now.tzinfo):%Y-%m-%d}]" if is_dated else ""
        for timestamp, is_dated in zip(timestamps, [any(pauses), *pauses], strict=True)
    ]


def _list_names(speakers: Sequence[str | None]) -> list[str]:
    """Return a label such as `[from Odile]` for each speaker. The labels are empty unless there are several names."""
    are_several = len(set(filter(None, speakers))) > 1
    return [format_name(name) if name and are_several else "" for name in speakers]
