"""Find the earlier turns that a follow-up depends on.

"Evening is good" doesn't mention the menu being planned. If a turn is short or answers the assistant's question, we
therefore add a few hits for the original request, and for the whole thread since then.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from mnemolog.domain.ports.search import RankedMessage
from mnemolog.domain.values.times import DAY
from mnemolog.projections.words.splitting import has_question
from mnemolog.recall.language.passages import keep_ends
from mnemolog.recall.language.wording import is_small_talk
from mnemolog.recall.weights import WEIGHTS

PAUSE_MICROSECONDS = DAY // 8
"""A pause longer than this starts a new sitting (a stretch of continuous conversation)."""
_SHORT_TURN_BYTES = 60
_MOST_TURNS = 4
_TURN_CHARACTERS = 600


class Turn(NamedTuple):
    """The text and speaker of one message."""

    text: str
    by_assistant: bool


def _is_short(text: str) -> bool:
    return len(text.encode()) <= _SHORT_TURN_BYTES


def find_thread(query: str, turns: Sequence[Turn]) -> list[str]:
    """Return the user turns that the query may continue, oldest first. Small talk is skipped."""
    if turns and turns[-1] == Turn(query, by_assistant=False):  # Skip the query if it is already stored.
        turns = turns[:-1]

    # Walk backwards. `continues` tracks whether the last user turn visited depends on the one before it.
    thread: list[str] = []
    continues = _is_short(query)
    for text, by_assistant in reversed(turns):
        if by_assistant:
            continues = continues or has_question(text)
        elif not continues or len(thread) == _MOST_TURNS:
            break
        elif not is_small_talk(text):
            thread.append(keep_ends(text, _TURN_CHARACTERS))
            continues = _is_short(text)
    return thread[::-1]


def may_resume(turn: str) -> bool:
    """Return whether a turn is short enough to be a continuation of the previous chat, such as "still broken"."""
    most_bytes = WEIGHTS.resuming_question_bytes if has_question(turn) else WEIGHTS.resuming_bytes
    return len(turn.encode()) <= most_bytes


def choose_inherited(hits: Sequence[RankedMessage]) -> list[RankedMessage]:
    """Choose which hits from an earlier turn's search to carry over. Questions keep their short replies.

    Prefer the user's statements, starting with the best from each conversation. The top hits overall are mostly similar
    requests, but a follow-up needs the facts and preferences that still apply.
    """
    hits_by_chat = Counter[tuple[str, str]]()
    ranked = []
    for unit in _attach_replies(sorted(hits, key=lambda hit: -hit.score)):
        row = unit[0].message
        chat = row["agent"], row["group"]
        is_statement = row["role"] != "ASSISTANT" and not has_question(row["content"])
        ranked.append(((not is_statement, hits_by_chat[chat]), unit))
        hits_by_chat[chat] += 1

    chosen: list[RankedMessage] = []
    for _, unit in sorted(ranked, key=lambda entry: entry[0]):
        if len(chosen) < WEIGHTS.inherited_messages:
            chosen += unit
    return chosen


def _attach_replies(hits: Sequence[RankedMessage]) -> list[list[RankedMessage]]:
    """Group each hit with its attached replies, which follow it in the chat and share its score."""
    units: list[list[RankedMessage]] = []
    expected = None  # the score, agent, chat and number that a reply to the previous hit would have
    for hit in hits:
        row = hit.message
        above = units[-1][-1] if units else None
        is_answer = above is not None and hit.score == above.score and row.get("question") == above.message["id"]
        if is_answer or (hit.score, row["agent"], row["group"], row["number"]) == expected:
            units[-1].append(hit)
        else:
            units.append([hit])
        expected = (hit.score, row["agent"], row["group"], row["number"] + 1)
    return units
