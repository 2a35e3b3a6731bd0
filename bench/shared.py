"""Measure the recall and cost of shared memories: `python -m bench.shared LOCOMO REALTALK OR-SHARC`.

OR-ShARC's rules are shared alongside people's chats. Each question is asked with sharing off and on. With
`--handbooks`, public handbook pages are also measured, in a separate folder.
"""

from __future__ import annotations

import argparse
import json
import random
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import groupby, islice
from pathlib import Path
from statistics import mean

from bench.handbook import measure_handbook
from bench.recall.data import Chat, read_chats, read_realtalk
from bench.tables import format_table
from mnemolog import SHARED, Memory

_BLOCK_TURNS = 10
_FEW_RULES, _FEW_AGENTS = 5, 20
_Row = list[str]


class _Store:
    """A folder with the rules and people's chats, in which sharing can be toggled."""

    def __init__(self, memory: Memory, folder: Path) -> None:
        self._memory = memory
        self._folder = folder
        self._ids: dict[tuple[str, str], str] = {}

    def switch(self, *, shared: bool) -> None:
        """Change the setting, as another program would."""
        Memory(self._folder, settings={"shared": shared}).close()

    def add_rules(self, rules: dict[str, str]) -> None:
        """Share the rules, and wait for their vectors."""
        self.switch(shared=True)
        entries = self._memory.add_many([{"text": text} for text in rules.values()], user=SHARED)
        self._ids |= {(SHARED, name): entry.id for name, entry in zip(rules, entries, strict=True)}
        self._memory.wait_indexed(user=SHARED)

    def add_chat(self, user: str, chat: Chat) -> None:
        """Store a person's conversations, and wait for their vectors."""
        for name, group in groupby(chat.turns, key=lambda turn: turn.conversation):
            turns = list(group)
            messages = [{"role": one.role, "name": one.name, "text": one.text, "created": one.created} for one in turns]
            added = self._memory.conversation(name, user=user).add_many(messages)
            self._ids |= {(user, turn.id): message.id for turn, message in zip(turns, added, strict=True)}
        self._memory.wait_indexed(user=user)

    def measure_personal(self, corpus: str, chats: dict[str, Chat]) -> list[_Row]:
        """Measure evidence recall for personal questions, and how often they also recall a shared memory."""
        evidence: dict[bool, list[float]] = defaultdict(list)
        lines: dict[bool, list[float]] = defaultdict(list)
        for shared in (False, True):
            self.switch(shared=shared)
            for user, chat in chats.items():
                for question, names in chat.questions:
                    items = self._memory.context(question, user=user, now=chat.turns[-1].created).items
                    given = {item.id for item in items}
                    evidence[shared].append(mean(self._ids[user, name] in given for name in names))
                    lines[shared].append(any(item.shared for item in items))

        count = str(len(evidence[True]))
        return [
            [f"{corpus}: personal evidence", count, *(f"{mean(evidence[shared]):.3f}" for shared in (False, True))],
            [f"{corpus}: gets a shared line", count, *(f"{mean(lines[shared]):.3f}" for shared in (False, True))],
        ]

    def measure_rules(self, label: str, user: str, questions: Sequence[tuple[str, str]]) -> _Row:
        """Return how often a question's context contains its rule."""
        self.switch(shared=True)
        found = [
            self._ids[SHARED, rule] in {item.id for item in self._memory.context(question, user=user).items}
            for question, rule in questions
        ]
        return [label, str(len(found)), "", f"{mean(found):.3f}"]

    def measure_few(
        self, rules: dict[str, str], bare: Sequence[tuple[str, str]], personal: Sequence[str]
    ) -> list[_Row]:
        """Like `measure_rules`, but for agents with few rules, which have a lower threshold.

        Each agent is also asked questions about the other agents' rules.
        """
        self.switch(shared=True)
        found, needless = [], []
        for start in range(0, min(len(bare), _FEW_RULES * _FEW_AGENTS), _FEW_RULES):
            questions, agent = bare[start : start + _FEW_RULES], f"few {start}"
            entries = {rule: self._memory.add(rules[rule], user=SHARED, agent=agent) for _, rule in questions}
            self._memory.wait_indexed(user=SHARED, agent=agent)

            recall = partial(self._memory.context, user="newcomer", agent=agent)
            found += [entries[rule].id in {item.id for item in recall(question).items} for question, rule in questions]
            needless += [bool(recall(question).items) for question in personal[start : start + _FEW_RULES]]

        labels = {"the right rule": found, "a personal question gets a shared line": needless}
        return [
            [f"among five rules: {label}", str(len(hits)), "", f"{mean(hits):.3f}"] for label, hits in labels.items()
        ]

    def measure_cpu(self, user: str, questions: Sequence[str]) -> _Row:
        """Return the CPU time per turn, alternating which setting goes first in each block of questions."""
        seconds = {False: 0.0, True: 0.0}
        for block, start in enumerate(range(0, len(questions), _BLOCK_TURNS)):
            for shared in (True, False) if block % 2 else (False, True):
                self.switch(shared=shared)
                seconds[shared] += self._time_turns(user, questions[start : start + _BLOCK_TURNS])
        return [
            "CPU ms of a turn",
            str(len(questions)),
            *(f"{1e3 * total / len(questions):.1f}" for total in seconds.values()),
        ]

    def _time_turns(self, user: str, questions: Iterable[str]) -> float:
        talk = self._memory.conversation("timed", user=user)
        start_time = time.process_time()
        for question in questions:
            talk.begin_turn(question).finish("I will look into that.")
        seconds = time.process_time() - start_time

        talk.delete()  # Both settings must see the same data.
        self._memory.wait_indexed(user=user)
        return seconds


def _read_questions(path: Path) -> tuple[list[tuple[str, str]], list[tuple[str, str]]]:
    """Return OR-ShARC's questions and their rules, both with and without an introductory scenario."""
    situations: dict[tuple[str, str], str] = {}
    for line in path.read_bytes().splitlines():
        sample = json.loads(line)
        key = sample["question"], sample["gold_snippet_id"]
        situations[key] = situations.get(key) or sample["scenario"]
    return [*situations], [
        (f"{situation} {question}", rule) for (question, rule), situation in situations.items() if situation
    ]


def _parse_options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("locomo", type=Path, help="the file data/locomo10.json of github.com/snap-research/locomo")
    parser.add_argument("realtalk", type=Path, help="the folder data of github.com/danny911kr/REALTALK")
    parser.add_argument("sharc", type=Path, help="the folder data of OR-ShARC")
    parser.add_argument("--handbooks", type=Path, help="a folder with the handbooks 18F, basecamp and madetech")
    parser.add_argument("--chats", type=int, default=3, help="how many chats of each corpus to store")
    parser.add_argument("--turns", type=int, default=200, help="how many turns to time")
    parser.add_argument("--tuning", action="store_true", help="use the chats and questions on which the bar is chosen")
    return parser.parse_args(arguments)


def main(arguments: Sequence[str] | None = None) -> None:
    """Print each figure with the setting off and on."""
    options = _parse_options(arguments)
    corpora = {
        "LoCoMo": read_chats(options.locomo, tuning=options.tuning),
        "REALTALK": read_realtalk(options.realtalk, tuning=options.tuning),
    }
    bare, situated = _read_questions(options.sharc / f"open_retrieval_sharc_{'dev' if options.tuning else 'test'}.json")
    rules = json.loads((options.sharc / "id2snippet.json").read_bytes())

    rows = []
    with tempfile.TemporaryDirectory() as folder, Memory(folder) as memory:
        store = _Store(memory, Path(folder))
        store.add_rules(rules)
        people: dict[str, Chat] = {}
        for corpus, all_chats in corpora.items():
            chats = {f"{corpus} {number}": chat for number, chat in enumerate(islice(all_chats, options.chats))}
            for user, chat in chats.items():
                store.add_chat(user, chat)
            rows += store.measure_personal(corpus, chats)
            people |= chats

        user, chat = next(iter(people.items()))
        rows.append(store.measure_rules("the right rule, for a bare question", user, bare))
        rows.append(store.measure_rules("the right rule, for a question with its situation", user, situated))
        rows += store.measure_few(rules, bare, [question for question, _ in chat.questions])

        half = options.turns // 2
        timed = [question for question, _ in (*chat.questions[:half], *bare[:half])]
        random.Random(0).shuffle(timed)
        rows.append(store.measure_cpu(user, timed))
    if options.handbooks:
        rows += measure_handbook(options.handbooks, next(read_chats(options.locomo, tuning=True)))
    sys.stdout.write(format_table(["Figure", "Questions", "Off", "On"], rows))


if __name__ == "__main__":
    main()
