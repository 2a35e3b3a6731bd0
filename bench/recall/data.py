"""Read the public data, which is not in this repository. `bench/README.md` credits its authors."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

_LOCOMO_TUNING = 5
_UNANSWERABLE = 5
_SMALL_TALK_INTENTS = frozenset({"greeting", "goodbye", "thank_you"})


class Turn(NamedTuple):
    """A chat message."""

    id: str
    conversation: str
    role: str
    name: str | None
    text: str
    created: datetime


class Chat(NamedTuple):
    """A person's conversations, and questions with their evidence ids."""

    turns: list[Turn]
    questions: list[tuple[str, set[str]]]


def read_chats(path: Path, *, tuning: bool) -> Iterator[Chat]:
    """Yield the tuning or held-out half of a LoCoMo file or a BEAM folder."""
    if path.is_dir():
        numbers = sorted(int(folder.name) for folder in path.iterdir() if folder.name.isdigit())
        chats = [read_beam(path / str(number)) for number in numbers if number % 2 == tuning]
    else:
        samples = enumerate(json.loads(path.read_bytes()))
        chats = [read_locomo(sample) for number, sample in samples if (number < _LOCOMO_TUNING) == tuning]
    yield from map(_keep_answerable, chats)


def read_realtalk(folder: Path, *, tuning: bool) -> Iterator[Chat]:
    """Yield every second chat from REALTALK, a corpus of chats between people."""
    for path in sorted(folder.glob("*.json"))[not tuning :: 2]:
        sample = json.loads(path.read_bytes())
        turns = [
            Turn(turn["dia_id"], name, "user", turn["speaker"], turn["clean_text"], _parse_realtalk_time(turn))
            for name, session in sample.items()
            if re.fullmatch(r"session_\d+", name)
            for turn in session
            if turn["clean_text"].strip()
        ]
        yield _keep_answerable(Chat(turns, [*map(_read_question, sample["qa"])]))


def read_preferences(folder: Path, numbers: slice) -> list[list[tuple[str, str]]]:
    """Return sets of PrefEval preferences and requests. Each set has one preference from every topic."""
    topics = [json.loads(path.read_bytes())[numbers] for path in sorted(folder.glob("*.json"))]
    return [[(one["preference"], one["question"]) for one in row] for row in zip(*topics, strict=True)]


def read_tasks(path: Path, *, tuning: bool) -> list[str]:
    """Return every second prompt from Koala's test set, which people wrote for language models."""
    return [json.loads(line)["prompt"] for line in path.read_bytes().splitlines()][not tuning :: 2]


def read_small_talk(path: Path) -> list[str]:
    """Return the greetings, farewells and thanks of CLINC150's test set."""
    return [text for text, intent in json.loads(path.read_bytes())["test"] if intent in _SMALL_TALK_INTENTS]


def read_replies(path: Path) -> list[list[str]]:
    """Return the assistant's first two questions and the user's replies from each Schema-Guided dialogue."""
    dialogues = []
    for dialogue in json.loads(path.read_bytes()):
        texts = [
            turn["utterance"]
            for question, reply in pairwise(dialogue["turns"])
            if question["speaker"] == "SYSTEM" and "?" in question["utterance"]
            for turn in (question, reply)
        ]
        if texts[3:]:
            dialogues.append(texts[:4])
    return dialogues


def _keep_answerable(chat: Chat) -> Chat:
    """Drop evidence ids that are not in the chat, and questions left without evidence."""
    known = {turn.id for turn in chat.turns}
    return Chat(chat.turns, [(question, evidence & known) for question, evidence in chat.questions if evidence & known])


def read_locomo(sample: Any) -> Chat:
    """Parse one LoCoMo chat."""
    turns = []
    for name, session in sample["conversation"].items():
        if isinstance(session, list):
            written = sample["conversation"][f"{name}_date_time"]
            created = datetime.strptime(written, "%I:%M %p on %d %B, %Y").replace(tzinfo=UTC)
            for turn in session:
                text = turn["text"] + (f" [{turn['blip_caption']}]" if turn.get("blip_caption") else "")
                turns.append(Turn(turn["dia_id"], name, "user", turn["speaker"], text, created))
    answerable = [one for one in sample["qa"] if one["category"] != _UNANSWERABLE]
    return Chat(turns, [*map(_read_question, answerable)])


def _read_question(labelled: Any) -> tuple[str, set[str]]:
    return labelled["question"], set(re.findall(r"D\d+:\d+", str(labelled["evidence"])))


def _parse_realtalk_time(turn: Any) -> datetime:
    return datetime.strptime(turn["date_time"], "%d.%m.%Y, %H:%M:%S").replace(tzinfo=UTC)


def read_beam(folder: Path) -> Chat:
    """Return the chat in one of BEAM's numbered folders."""
    turns = []
    for batch in json.loads((folder / "chat.json").read_bytes()):
        messages = [message for exchange in batch["turns"] for message in exchange]
        day = next(message["time_anchor"] for message in messages if message.get("time_anchor"))
        created = datetime.strptime(day, "%B-%d-%Y").replace(tzinfo=UTC)
        for message in messages:
            text = message["content"].partition(" ->-> ")[0]  # the generator's own label
            turns.append(Turn(str(message["id"]), str(batch["batch_number"]), message["role"], None, text, created))
    kinds = json.loads((folder / "probing_questions" / "probing_questions.json").read_bytes())
    questions = [one for kind in kinds.values() for one in kind]
    return Chat(
        turns, [(one["question"], set(re.findall(r"\b\d+\b", str(one.get("source_chat_ids"))))) for one in questions]
    )
