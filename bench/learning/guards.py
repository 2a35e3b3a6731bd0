"""Measure both error rates of the checks that need no language model, on LoCoMo's observations.

LoCoMo lists facts about both speakers of each session. With one speaker as the user, that speaker's facts should be
kept. The other speaker's facts, reworded as the user's, should be dropped.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from datetime import UTC
from pathlib import Path
from typing import Any

from bench.echoes.sources import load_json
from mnemolog.extraction.citing import Citer
from mnemolog.extraction.dating import choose_date
from mnemolog.extraction.guards import Guard
from mnemolog.extraction.pieces import TranscriptLine


def measure_guards(folder: Path, part: str) -> Counter[str]:
    """Count the facts of either speaker that are cited, and those that also pass the guards."""
    chats = load_json(folder / "LoCoMo", "data/locomo10.json")
    counts = Counter[str]()
    for chat in chats[:5] if part == "tuning" else chats[5:]:
        for session, facts in chat["observation"].items():
            turns = chat["conversation"][session.removesuffix("_observation")]
            for kind, _, is_cited, is_kept in judge_facts(turns, facts, chat["conversation"]["speaker_a"]):
                counts.update({kind: 1, f"{kind}, cited": is_cited, f"{kind}, kept": is_kept})
    return counts


def judge_facts(turns: list[Any], facts: dict[str, list[Any]], user: str) -> Iterator[tuple[str, str, bool, bool]]:
    """Check each fact against the chat, and yield whether it is cited and kept. The model's own citation is ignored."""
    lines = [
        TranscriptLine(number, "user", turn["text"], date=choose_date(turn["text"], 0, UTC))
        if turn["speaker"] == user
        else TranscriptLine(number, "assistant", turn["text"])
        for number, turn in enumerate(turns)
    ]
    citer, guard = Citer(lines), Guard(lines)
    for speaker, observations in facts.items():
        for text, _ in observations:
            # A fact that names the other speaker is about both.
            if text.startswith(speaker) and not any(other in text for other in facts.keys() - {speaker}):
                sentence = re.sub(speaker, "the user", text.replace(speaker, "The user", 1))
                cited = citer.cite(sentence)
                is_kept = bool(cited) and not guard.rejects(sentence, cited, None)
                yield "own facts" if speaker == user else "foreign facts", sentence, bool(cited), is_kept
