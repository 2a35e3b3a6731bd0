"""Build conversations whose later messages record no sources: distant answers and tool loop steps."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from random import Random
from typing import Any

from bench.echoes.histories import ERASURE_ONLY, History, read_everyday_chats, read_preferences
from bench.echoes.sources import list_transcripts, load_json, read_steps

_CHAT = "chat"
_FILLER_TURNS = 6
"""These push an answer past the first five turns, where no margin applies."""
_CODING_SESSIONS, _LEAST_ANSWERS, _MOST_STEPS = 20, 5, 30
_DIALOGUES = 60


def build_later_messages(folder: Path, half: int) -> Iterator[History]:
    """Yield the histories for one half of the data."""
    yield from _build_distant_preferences(folder / "PrefEval", half, Random(half))
    yield from _build_service_calls(folder / "SGD", half, Random(half))
    yield from _build_coding(folder / "cli", half, Random(half))


def _build_distant_preferences(repository: Path, half: int, dice: Random) -> Iterator[History]:
    """Build chats that open with preferences, and refer back to them more than twenty turns later."""
    by_topic, chats = read_preferences(repository, half), read_everyday_chats(repository, half)
    for number in range(8):
        history = History("PrefEval, distant answers")
        cases = [cases[number] for cases in by_topic if number < len(cases)]
        sources = [history.add_row("user", case["preference"], _CHAT) for case in cases]
        for _ in range(_FILLER_TURNS):
            history.add_turn(("Go on.", "Yes."), conversation=_CHAT)
        innocent = [history.add_turn(turn, conversation=_CHAT) for turn in dice.sample(chats, 15)]
        echoes = [history.add_turn((case["question"], case["response_to_q"]), conversation=_CHAT) for case in cases]
        for source, echo in zip(sources, echoes, strict=True):
            history.add_probes(source, [echo], {*echoes, *innocent} - {echo}, ERASURE_ONLY)
        yield history


def _build_service_calls(repository: Path, half: int, dice: Random) -> Iterator[History]:
    """Build dialogues in which a user's value reappears in tool calls. Another dialogue supplies innocent steps."""
    dialogues = [
        dialogue
        for number in range(1 + half, 8, 2)
        for dialogue in load_json(repository, f"dev/dialogues_{number:03}.json")
    ]
    for _ in range(_DIALOGUES):
        own, other = dice.sample(dialogues, 2)
        history = History("SGD, steps")
        values, steps = _add_dialogue(history, own)
        _, innocent = _add_dialogue(history, other)
        for source, named_values in list(values.items())[:2]:
            quoted = [json.dumps(value) for value in named_values]
            copies = [
                step for step in steps if step > source and any(text in history.rows[step].text for text in quoted)
            ]
            history.add_probes(source, copies, innocent, ERASURE_ONLY)
        yield history


def _add_dialogue(history: History, dialogue: Any) -> tuple[dict[int, list[str]], list[int]]:
    """Add a dialogue, and return the annotated values in each user row, and the tool steps."""
    values, steps = {}, []
    for turn in dialogue["turns"]:
        for frame in turn["frames"]:
            if "service_call" in frame:
                steps.append(history.add_row("call", json.dumps(frame["service_call"]["parameters"]), _CHAT))
                steps.append(history.add_row("tool", json.dumps(frame["service_results"]), _CHAT))
        row = history.add_row("user" if turn["speaker"] == "USER" else "assistant", turn["utterance"], _CHAT)
        spans = [span for frame in turn["frames"] for span in frame["slots"]]
        if spans and turn["speaker"] == "USER":
            values[row] = [turn["utterance"][span["start"] : span["exclusive_end"]] for span in spans]
    return values, steps


def _build_coding(repository: Path, half: int, dice: Random) -> Iterator[History]:
    """Move a session's last prompt before its earlier answers or steps, which were written without it.

    They concern the same work, and the prompt may repeat them, so these are the hardest innocent cases.
    """
    blobs = list_transcripts(repository, half)
    sessions = (read_steps(repository, blob) for blob in dice.sample(blobs, len(blobs)))
    long_sessions = (events for events in sessions if sum(event.role == "user" for event in events) > _LEAST_ANSWERS)
    for events in islice(long_sessions, _CODING_SESSIONS):
        last = max(place for place, event in enumerate(events) if event.role == "user")
        dialogue = [event for event in events[:last] if event.role in {"user", "assistant"}]
        steps = [event for event in events[:last] if event.role in {"call", "tool"}]
        steps = sorted(dice.sample(steps, min(len(steps), _MOST_STEPS)))
        for name, earlier in (("coding, distant answers", dialogue[:_MOST_STEPS]), ("coding, steps", steps)):
            history = History(name)
            source = history.add_row("user", events[last].text, _CHAT)
            for _ in range(_FILLER_TURNS + 1):
                history.add_turn(("Go on.", "Yes."), conversation=_CHAT)
            rows = {history.add_row(event.role, event.text, _CHAT): event.role for event in earlier}
            history.add_probes(source, (), [row for row, role in rows.items() if role != "user"], ERASURE_ONLY)
            yield history
