"""Measure what is recalled for a person who talks about one subject only.

    python -m bench.recall.subject Memora/data/quarterly tau-bench/historical_trajectories

The histories come from github.com/geniesinc/Memora and github.com/sierra-research/tau-bench. The questions are
model-written, and were used for tuning.
"""

from __future__ import annotations

import argparse
import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from itertools import cycle, pairwise, product
from pathlib import Path

from bench.recall.histories import Observation, print_means, store_chats
from mnemolog import Memory

Entries = dict[str, str]
"""A person's messages, each with its reply."""

_QUESTIONS = json.loads(Path(__file__).with_suffix(".json").read_bytes())
_NOW = datetime(2025, 11, 19, 15, tzinfo=UTC)
_SIZES = (5, 30, 150)
_PERIODS = {"last week": ("2025-11-10", "2025-11-16"), "in September": ("2025-09-01", "2025-09-30")}
_DATES = ("on {0.day} {0:%B}", "on {0:%B} {0.day}, {0.year}", "on {0:%Y-%m-%d}")
_NUMBER = re.compile(r"\d+(?:[.,]\d+)*")
_ENOUGH_ENTRIES = 10


def read_memora(folder: Path) -> dict[str, Entries]:
    """Return, by category, each chat's first report that has a number."""
    reports: dict[str, Entries] = defaultdict(dict)
    for person in ("academic_researcher", "business_executive"):
        for path in sorted((folder / person / "conversations").glob("*.json")):
            chat = json.loads(path.read_bytes())
            for turn, reply in pairwise(chat["conversation"] if chat["session_type"] == "activity" else []):
                if turn.get("share_memory") and turn["speaker"] == "user_agent" and _NUMBER.search(turn["message"]):
                    reports[chat["operation_details"].get("category")][turn["message"]] = reply["message"]
                    break
    return reports


def read_airline(folder: Path) -> Entries:
    """Return the opening requests of tau-bench's airline chats."""
    entries = {}
    for chat in json.loads((folder / "gpt-4o-airline.json").read_bytes()):
        texts = [turn["content"] for turn in chat["traj"] if turn["role"] in {"user", "assistant"} and turn["content"]]
        if len(texts) > 1:
            entries[texts[0]] = texts[1]
    return entries


def make_log(reports: Entries, form: str) -> Entries:
    """Return the number of each report in one fixed sentence."""
    texts = dict.fromkeys(form.format(_NUMBER.findall(text)[0]) for text in reports)
    return dict(zip(texts, cycle(("Noted.", "Got it, thank you!", "I have saved that."))))


def list_questions(subject: str, times: Mapping[str, datetime]) -> Iterator[tuple[str, str, list[str]]]:
    """Yield each question with its figure and the entries that it needs."""
    questions = _QUESTIONS[subject]
    texts = list(times)
    for question in questions["whole"]:
        yield "the whole subject", question, texts
    for question in questions["newest"]:
        yield "the newest entry", question, texts[-1:]

    forms = list(product(_DATES, questions["timed"]))
    for number, (date, question) in enumerate(forms):
        text = texts[number * (len(texts) - 1) // (len(forms) - 1)]
        yield "a named day", question.format(date.format(times[text])), [text]

    for (period, (first, last)), question in product(_PERIODS.items(), questions["timed"]):
        needed = [text for text in texts if first <= f"{times[text]:%Y-%m-%d}" <= last]
        if needed:
            yield "a named period", question.format(period), needed


def measure(memory: Memory, name: str, subject: str, entries: Entries) -> Iterator[Observation]:
    """Store the entries in histories of each size, with and without replies, and ask about them."""
    for size, (kind, length) in product(_SIZES, {"alone": 1, "answered": 2}.items()):
        user = f"{name}-{size}-{kind}"
        times = {text: _NOW - timedelta(days=2 * (size - place) - 1) for place, text in enumerate([*entries][:size])}
        store_chats(memory, user, {time: (text, entries[text])[:length] for text, time in times.items()})

        for figure, question, needed in list_questions(subject, times):
            given = {item.text for item in memory.context(question, user=user, now=_NOW).items}
            yield "empty contexts", not given
            yield figure, min(len(given.intersection(needed)) / min(len(needed), _ENOUGH_ENTRIES), 1)
        for figure, turns in (("tokens for an unrelated task", "tasks"), ("tokens for small talk", "small_talk")):
            for turn in _QUESTIONS[turns]:
                yield figure, len(memory.context(turn, user=user, now=_NOW, statements=False).text) / 4


def main() -> None:
    """Print the means as JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench.recall.subject", description=__doc__)
    parser.add_argument("memora", type=Path, help="Memora's folder data/quarterly")
    parser.add_argument("tau", type=Path, help="tau-bench's folder historical_trajectories")
    parser.add_argument("--folder", default=":memory:", help="keep the stores here, for further runs")
    options = parser.parse_args()

    reports = read_memora(options.memora)
    histories = [
        ("expenses", "expenses", reports["food_expenses"]),
        ("steps", "steps", reports["step_tracker"]),
        ("airline", "airline", read_airline(options.tau)),
        ("cost-log", "expenses", make_log(reports["food_expenses"], "Spent ${} on food today.")),
        ("step-log", "steps", make_log(reports["step_tracker"], "Daily check-in: I walked {} steps.")),
    ]
    with Memory(options.folder) as memory:
        print_means(observation for history in histories for observation in measure(memory, *history))


if __name__ == "__main__":
    main()
