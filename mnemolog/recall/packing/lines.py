"""Format the lines of a context.

    # Chat 1
    [2026-03-01] user: I live in Berlin. [since changed: Ann lives in Lisbon.]
    …
    [2026-03-09, also 2026-03-02] user: I had a migraine today

1. Messages that are not consecutive in their chat are separated by a chat heading or a "…" line.
2. Each stored text becomes one dated line with `<` escaped, so it cannot close the block or forge another line.
   Imitations of corrections, wishes and shared memories are also escaped, because a bot may have copied them from an
   earlier block.
3. Answers shown in full keep their line breaks, but each line is prefixed with `|` to prevent forgery.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from typing import NamedTuple

from mnemolog.domain.ports.search import Repeats
from mnemolog.projections.words.splitting import fold_text, has_question
from mnemolog.recall.packing.token_count import estimate_tokens

WISH_LABEL = "wish"
_HEADING = "# Chat {}\n"
HEADING_TOKENS = estimate_tokens(_HEADING.format(1))
_GAP = "…\n"
GAP_TOKENS = estimate_tokens(_GAP)
_LISTED_DAYS = 7
"""Texts repeated more often than this show a count instead of dates."""
_BRACKET = re.compile("[<\uff1c\ufe64]")
"""Matches "<", including its full-width and small forms."""
_IMITATION_BRACKET = re.compile(
    r"\[(?=\W{0,9}since\W{1,9}changed|\d[^][]{0,150}]\W{0,9}(?:wish|shared\W{1,9}memory)\b)", re.IGNORECASE
)
"""Matches the opening bracket of "[since changed: …]", "[2026-03-01] wish: …" or "[2026-03-01] shared memory: …"."""
_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f]")
_CONTROL_BUT_TAB = re.compile("[\x00-\x08\x0a-\x1f\x7f-\x9f]")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class ContextLine(NamedTuple):
    """A memory or message that may be included in a context."""

    id: str
    time: int
    stored: int
    """When the text was written and when it was stored, in µs."""
    speaker: str
    text: str
    score: float
    name: str = ""
    query: str = ""
    """The query that found this line, which is used to choose a passage from a long text."""
    headings: str = ""
    """The prefix of a shared memory that gives its location in the handbook."""

    # The message's position in its conversation
    chat: Hashable = None
    """The agent and the conversation's name; None for a memory."""
    number: int = 0
    question: str | None = None
    """The id of the question that this answer or step belongs to."""
    is_step: bool = False
    """Whether the message calls a tool, or is a tool's result."""

    # How a message is shown
    outdated: bool = False
    corrections: Sequence[tuple[str, str]] = ()
    """The ids and texts of later memories that correct this line."""
    whole: bool = False
    repeats: Repeats | None = None
    """The timestamps of other messages with the same text."""
    only_with: Sequence[str] = ()
    """The ids of later statements that may supersede this one, and must be shown with it."""

    def follows(self, other: ContextLine) -> bool:
        """Return whether this message follows `other`. Compare turns if available, and otherwise message numbers."""
        if self.chat is None or self.chat != other.chat or self is other:
            return False
        if self.question:
            return self.question in {other.id, other.question}
        return self.number == other.number + 1

    def render(self, zone: tzinfo | None) -> str:
        """Format the line for the block: date, speaker, escaped text and corrections."""
        changes = "".join(f" [since changed: {_escape_imitations(_flatten(text))}]" for _, text in self.corrections)
        # Put the role first, so that a speaker's name cannot make a message look like a memory.
        name = f'named "{_escape_imitations(self.name)}"' if WISH_LABEL in self.name.casefold() else self.name
        speaker = f"{self.speaker} {name}".strip()
        if self.outdated and not changes:
            speaker += " (outdated)"

        if self.whole and len(lines := _escape_imitations(self.text).splitlines()) > 1:
            quoted = [f"| {_CONTROL_BUT_TAB.sub(' ', line)}".rstrip() for line in lines]
            body = "\n".join([_flatten(f"{speaker}:{changes}"), *quoted])
        else:
            body = _flatten(f"{speaker}: {_escape_imitations(_flatten(self.text))}{changes}")
        return f"[{_format_days(self.time, self.repeats, zone)}] {_BRACKET.sub('&lt;', body)}\n"


Unit = tuple[ContextLine, ...]
"""Lines that are packed together or not at all: one line, or a question and its short replies."""


def _flatten(text: str) -> str:
    if text.isprintable() and "  " not in text:  # Fast path: there is no whitespace to collapse.
        return text.strip()
    return " ".join(_CONTROL.sub(" ", text).split())


def _escape_imitations(text: str) -> str:
    return _IMITATION_BRACKET.sub("&#91;", text)


def identify_text(unit: Unit) -> Hashable:
    """Return a unit's deduplication key. It includes the speaker's name, because "I" depends on who is speaking."""
    return tuple((line.name, fold_text(_BRACKET.sub("&lt;", _escape_imitations(line.text)))) for line in unit)


def make_separators(lines: Sequence[ContextLine]) -> dict[str, str]:
    """Return the separator to put before each message, by id: a chat heading or a gap marker."""
    chats = dict.fromkeys(line.chat for line in lines if line.chat is not None)
    chat_numbers = {chat: number for number, chat in enumerate(chats, 1)}

    separators = {}
    last_message = None
    for above, line in zip([None, *lines], lines, strict=False):
        if line.chat is None:
            continue
        continues_chat = last_message is not None and last_message.chat == line.chat
        is_below_asking_memory = above is not None and above.chat is None and has_question(above.text)
        if len(chats) > 1 and not continues_chat:
            separators[line.id] = _HEADING.format(chat_numbers[line.chat])
        elif is_below_asking_memory or (last_message is not None and not line.follows(last_message)):
            separators[line.id] = _GAP
        last_message = line
    return separators


def measure_separators(separators: Iterable[str]) -> int:
    """Count the tokens in separators from `make_separators`."""
    return sum(GAP_TOKENS if separator == _GAP else HEADING_TOKENS for separator in separators)


def _format_days(time: int, repeats: Repeats | None, zone: tzinfo | None) -> str:
    own_day = _format_day(time, zone)
    if repeats is None:
        return own_day

    count = len(repeats.times) + 1
    if count <= _LISTED_DAYS and not repeats.has_more:
        days = [_format_day(other, zone) for other in repeats.times]
        if len({own_day, *days}) == count:
            return f"{own_day}, also {', '.join(days)}"

    first_day = _format_day(min(time, repeats.times[0]), zone)
    last_day = _format_day(max(time, repeats.times[-1]), zone)
    least = "at least " if repeats.has_more else ""
    period = f" from {first_day} to {last_day}" if first_day != last_day else ""
    return f"{own_day}, {least}{count} times{period}"


def _format_day(time: int, zone: tzinfo | None) -> str:
    moment = _EPOCH + timedelta(microseconds=time)
    try:
        return str(moment.astimezone(zone).date())
    except OverflowError:  # The conversion can overflow near `datetime.min` or `datetime.max`.
        return str(moment.date())
