"""Measure a context's cost and recall on everyday chat turns, as opposed to quiz questions.

The turns are sent as a user whose history is one of the public chats. Those in `everyday.json` are model-written, and
their figures are labelled as such.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from itertools import cycle
from pathlib import Path

from bench.recall.data import Chat
from mnemolog import Memory

TURNS = json.loads(Path(__file__).with_suffix(".json").read_bytes())
_REPLIES = ("Noted.", "Thanks for telling me, I will keep that in mind.", "Understood!")
Figures = dict[str, list[float]]


def measure_idle_turns(memory: Memory, user: str, turns: Mapping[str, Sequence[str]]) -> Figures:
    """Return the context tokens for each kind of turn that needs no context."""
    return {
        f"tokens for {kind}": [memory.context(text, user=user, statements=False).tokens for text in texts]
        for kind, texts in turns.items()
    }


def measure_times(memory: Memory, user: str, chat: Chat) -> Figures:
    """Measure how many recalled lines come from the day that a question asks about."""
    figures: Figures = defaultdict(list)
    for said in sorted({turn.created for turn in chat.turns})[-4:]:
        questions = [
            ("a relative time", "What did we talk about yesterday?", 1),
            ("a relative time", "Remind me what I told you 6 days ago.", 6),
            ("a relative time", f"What came up last {said:%A}?", 3),
            ("a named date", f"What did we discuss on {said:%B} {said.day}?", 40),
            ("a named date", f"Summarise our conversation of {said.date()}.", 40),
        ]
        for kind, question, days in questions:
            items = memory.context(question, user=user, now=said + timedelta(days)).items
            share = sum(item.created.date() == said.date() for item in items) / max(len(items), 1)
            figures[f"lines from {kind}, model-written"].append(share)
    return figures


def measure_preferences(
    memory: Memory,
    user: str,
    pairs: Sequence[Sequence[str]],
    name: str,
    dialogues: Iterator[Sequence[str]],
    *,
    with_reply: bool,
) -> Figures:
    """Add each preference as a one-line conversation, and return whether the matching request finds it.

    If `dialogues` are given, each request continues with one of them. The conversations are erased afterwards.
    """
    talks = [memory.conversation(f"preference-{number}", user=user) for number in range(len(pairs))]
    for talk, (preference, _), reply in zip(talks, pairs, cycle(_REPLIES)):
        talk.add("user", preference)
        if with_reply:
            talk.add("assistant", reply)
    memory.wait_indexed(user=user)
    figures: Figures = defaultdict(list)
    for preference, request in pairs:
        hits = memory.search_messages(request, user=user)
        figures[f"{name} in 10 hits"].append(any(hit.text == preference for hit in hits))
        figures[f"{name} in the context"].append(preference in memory.context(request, user=user).text)
    for number, ((preference, request), (*earlier, reply)) in enumerate(zip(pairs, dialogues, strict=False)):
        talks.append(talk := memory.conversation(f"request-{number}", user=user))
        roles = cycle(("user", "assistant"))
        talk.add_many([{"role": next(roles), "text": text} for text in (request, *earlier)])
        figures[f"{name} in the context after two replies"].append(preference in talk.context(reply).text)
    for talk in talks:
        talk.delete()
    return figures


def measure_chinese(memory: Memory, user: str) -> Figures:
    """Measure whether Chinese notes are in the top three hits for their questions, as memories and as messages."""
    memory.add_many([{"text": note} for note, _ in TURNS["chinese"]], user=user)
    for number, (note, _) in enumerate(TURNS["chinese"]):
        memory.conversation(number, user=user).add("user", note)
    memory.wait_indexed(user=user)
    return {
        f"Chinese {kind} in 3 hits, model-written": [
            any(hit.text == note for hit in search(question, user=user, limit=3)) for note, question in TURNS["chinese"]
        ]
        for kind, search in (("memories", memory.search), ("messages", memory.search_messages))
    }
