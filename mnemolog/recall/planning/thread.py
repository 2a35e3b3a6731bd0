"""Find the earlier turns that a turn may continue. Its place in the conversation decides, and not its wording.

"Evening is good" says nothing of the menu that is being planned. So a turn that is short, or that follows a question of
the assistant, also gets a few of the hits of the original request, and of all turns since then taken together.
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
"""A longer pause ends a sitting, which is a continuous stretch of a conversation."""
_SHORT_TURN_BYTES = 60
_MOST_TURNS = 4
_TURN_CHARACTERS = 600
"""How much of an earlier turn is searched."""


class Turn(NamedTuple):
    """What was said in one message."""

    text: str
    by_assistant: bool


def _is_short(text: str) -> bool:
    return len(text.encode()) <= _SHORT_TURN_BYTES


def find_thread(query: str, turns: Sequence[Turn]) -> list[str]:
    """Return the user's turns that the query may continue, oldest first. Small talk neither adds one nor ends it."""
    if turns and turns[-1] == Turn(query, by_assistant=False):  # The caller has stored the turn already.
        turns = turns[:-1]

    # Walk backwards. `continues` says whether the user's turn that was seen last depends on the one before it.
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
    """Tell whether a turn is so short that it may continue the last chat, as "still broken" does."""
    most_bytes = WEIGHTS.resuming_question_bytes if has_question(turn) else WEIGHTS.resuming_bytes
    return len(turn.encode()) <= most_bytes


def choose_inherited(hits: Sequence[RankedMessage]) -> list[RankedMessage]:
    """Return the few hits that a turn inherits from the search for an earlier turn. A question keeps its short reply.

    The user's statements come first, and of those each conversation's best hit: the best hits overall are mostly
    similar requests and their neighbours, while a follow-up needs the facts and preferences that still apply.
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
    """Group each hit with the replies that the search has attached: they follow it in its chat, with the same score."""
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
