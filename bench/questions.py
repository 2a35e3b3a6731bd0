"""Measure the misses and false positives of the rules for subjectless questions, on third-party texts.

    python -m bench.questions FOLDER [--tuning] [--show]

No model is needed. `--show` prints the texts behind each figure.

FOLDER contains:

- `data_full.json`: CLINC150 (Larson et al.).
- `sgd/test/` and `sgd/dev/`: Schema-Guided Dialogue (Rastogi et al.).
- `realtalk/`: the `data` folder of REALTALK (Lee et al.).
- `bsd/`: github.com/tsuruoka-lab/BSD (Rikters et al.).
- `ChatbotData.csv`: github.com/songys/Chatbot_data.
- `Specs/LANGUAGE/DateParser.json`: github.com/microsoft/Recognizers-Text.
- `wordings_checking.txt` and `wordings_tuning.txt`: your own requests for an overview, one per line.

The rules were tuned on the part that `--tuning` selects, but the other part also led to a few changes.
"""

from __future__ import annotations

import argparse
import csv
import json
import re
import sys
from collections.abc import Iterator, Sequence
from datetime import date, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from mnemolog.recall.language.days import find_days
from mnemolog.recall.language.wording import detect_languages, is_small_talk, split_words
from mnemolog.recall.planning.asks_overview import asks_for_overview
from mnemolog.recall.planning.asks_plans import find_asked_days
from mnemolog.recall.sources.plans import find_plan

_TODAY = date(2019, 3, 1)
"""The day on which all of Schema-Guided Dialogue takes place."""
_PLAN_INTENTS = frozenset({"calendar", "meeting_schedule", "todo_list", "reminder"})
_SMALL_TALK_INTENTS = frozenset({"greeting", "goodbye", "thank_you"})
_ANY_DAY = re.compile(
    r"\b(?:to(?:day|night|morrow)|yesterday|weekend|(?:mon|tues|wednes|thurs|fri|satur|sun)day|\d\d?(?:st|nd|rd|th)"
    r"|this (?:morning|afternoon|evening)|(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)\w* \d+)\b"
)
"""Selects questions that mention a day, independently of the rules under test."""
_NOTICE_DAYS = 14


class Figure(NamedTuple):
    """The texts that count towards a figure, and the total number tested."""

    label: str
    texts: Sequence[str]
    total: int


def read_json(path: Path) -> Any:
    """Load a JSON file, with or without a byte order mark."""
    return json.loads(path.read_text("utf-8-sig"))


def read_clinc(folder: Path, *, tuning: bool) -> list[tuple[str, str]]:
    """Return CLINC150's requests and their intents. The training set is used for tuning, and the rest for checking."""
    parts = read_json(folder / "data_full.json")
    return [(text, intent) for name, rows in parts.items() if ("train" in name) == tuning for text, intent in rows]


def read_business_turns(folder: Path, *, tuning: bool) -> list[dict[str, str]]:
    """Return the turns of the Business Scene Dialogue corpus, each in Japanese and in English."""
    talks = read_json(folder / "bsd" / ("dev.json" if tuning else "test.json"))
    return [turn for talk in talks for turn in talk["conversation"]]


def read_chat_turns(folder: Path, *, tuning: bool) -> dict[str, list[str]]:
    """Return human chat turns by corpus, using half of each for tuning."""
    half = slice(not tuning, None, 2)
    chats = map(read_json, sorted((folder / "realtalk").glob("*.json"))[half])
    sessions = [session for chat in chats for name, session in chat.items() if re.fullmatch(r"session_\d+", name)]
    with (folder / "ChatbotData.csv").open(encoding="utf-8") as file:
        korean = [row["Q"] for row in csv.DictReader(file)][half]
    return {
        "REALTALK": [turn["clean_text"] for session in sessions for turn in session],
        "BSD (Japanese)": [turn["ja_sentence"] for turn in read_business_turns(folder, tuning=tuning)],
        "Chatbot_data (Korean)": korean,
    }


def measure_questions(folder: Path, *, tuning: bool) -> Iterator[Figure]:
    """Yield the miss and false positive rates for overview and plan questions."""
    wordings = (folder / f"wordings_{'tuning' if tuning else 'checking'}.txt").read_text("utf-8").splitlines()
    yield Figure("overview, missed", [text for text in wordings if not asks_for_overview(text)], len(wordings))
    clinc = read_clinc(folder, tuning=tuning)
    asking = [text for text, intent in clinc if intent in _PLAN_INTENTS and _ANY_DAY.search(text)]
    yield Figure("plans, missed", [text for text in asking if not find_asked_days(text, _TODAY)], len(asking))
    others = {
        "CLINC150's small talk": [text for text, intent in clinc if intent in _SMALL_TALK_INTENTS],
        "CLINC150's other requests": [
            text for text, intent in clinc if intent not in _PLAN_INTENTS | _SMALL_TALK_INTENTS
        ],
        **read_chat_turns(folder, tuning=tuning),
    }
    for name, turns in others.items():
        searched = [text for text in turns if not is_small_talk(text)]
        yield Figure(f"overview, taken from {name}", list(filter(asks_for_overview, turns)), len(turns))
        yield Figure(f"plans, taken from {name}", [t for t in searched if find_asked_days(t, _TODAY)], len(turns))


def measure_small_talk(folder: Path, *, tuning: bool) -> Iterator[Figure]:
    """Measure small talk detection in Japanese, by comparing with the English translations, and in Korean."""
    turns = read_business_turns(folder, tuning=tuning)
    chatter = [turn["ja_sentence"] for turn in turns if is_small_talk(turn["en_sentence"])]
    others = [turn["ja_sentence"] for turn in turns if not is_small_talk(turn["en_sentence"])]
    yield Figure("Japanese small talk, missed", [text for text in chatter if not is_small_talk(text)], len(chatter))
    yield Figure("small talk, taken from other Japanese", list(filter(is_small_talk, others)), len(others))
    korean = read_chat_turns(folder, tuning=tuning)["Chatbot_data (Korean)"]
    yield Figure("small talk, taken from all Korean", list(filter(is_small_talk, korean)), len(korean))


def measure_bookings(folder: Path, *, tuning: bool) -> Iterator[Figure]:
    """Measure how often bookings in Schema-Guided Dialogue are missed, or assigned to the wrong day."""
    coming = [_TODAY + timedelta(ahead) for ahead in range(_NOTICE_DAYS + 1)]
    turns: dict[str, set[date]] = {}
    for path in sorted((folder / "sgd" / ("dev" if tuning else "test")).glob("*.json")):
        for turn in (turn for dialogue in read_json(path) for turn in dialogue["turns"] if turn["speaker"] == "USER"):
            actions = (action for frame in turn["frames"] for action in frame["actions"])
            values = (value for action in actions for value in action["canonical_values"])
            turns[turn["utterance"]] = {date.fromisoformat(v) for v in values if re.fullmatch(r"\d{4}-\d\d-\d\d", v)}
    dated = {text: days for text, days in turns.items() if days and days <= set(coming)}
    missed = [text for text, days in dated.items() if not all(find_plan(text, _TODAY, [day]) for day in days)]
    yield Figure("bookings, not found for their day", missed, len(dated))
    mistaken = [text for text, days in dated.items() if find_plan(text, _TODAY, set(coming) - days)]
    yield Figure("bookings, found for another day", mistaken, len(dated))
    undated = [text for text, days in turns.items() if not days]
    mistaken = [text for text in undated if find_plan(text, _TODAY, coming)]
    yield Figure("turns without a date, found for a day", mistaken, len(undated))


def measure_chat_plans(folder: Path, *, tuning: bool) -> Iterator[Figure]:
    """Yield the human chat sentences classified as plans for a later day. These are unlabelled."""
    turns = read_chat_turns(folder, tuning=tuning)["REALTALK"]
    later = [_TODAY + timedelta(ahead) for ahead in range(1, _NOTICE_DAYS + 1)]
    plans = [sentence for text in turns if (sentence := find_plan(text, _TODAY, later))]
    yield Figure("REALTALK, found for a later day", plans, len(turns))


def measure_languages(folder: Path, *, tuning: bool) -> Iterator[Figure]:
    """Measure how often dates within two weeks are missed or misread, using Recognizers-Text's test cases."""
    for path in sorted((folder / "Specs").glob("*/DateParser.json")):
        missed: list[str] = []
        misread: list[str] = []
        total = 0
        for case in read_json(path)[not tuning :: 2]:
            value = case["Results"][0].get("Value") if len(case["Results"]) == 1 else None
            if not value or "Context" not in case:
                continue
            today = date.fromisoformat(case["Context"]["ReferenceDateTime"][:10])
            readings = [value.get(f"{tense}Resolution", {}).get("date") for tense in ("Future", "Past")]
            meant = {date.fromisoformat(text) for text in readings if text}
            if any(abs(day - today).days <= _NOTICE_DAYS for day in meant):
                total += 1
                named = find_days(text := case["Input"], detect_languages(split_words(text)), today).days
                if not named & meant:
                    (misread if named else missed).append(text)
        yield Figure(f"{path.parent.name} days, missed", missed, total)
        yield Figure(f"{path.parent.name} days, misread", misread, total)


def main() -> None:
    """Print a line for each figure."""
    parser = argparse.ArgumentParser(prog="python -m bench.questions", description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--tuning", action="store_true", help="the half that the rules were tuned on, not the other")
    parser.add_argument("--show", action="store_true", help="also print the texts that each figure counts")
    options = parser.parse_args()
    for measure in (measure_questions, measure_bookings, measure_chat_plans, measure_languages, measure_small_talk):
        for label, texts, total in measure(options.folder, tuning=options.tuning):
            sys.stdout.write(f"{label}: {len(texts)} of {total}\n")
            sys.stdout.writelines(f"    {text!r}\n" for text in texts if options.show)


if __name__ == "__main__":
    main()
