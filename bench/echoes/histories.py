"""Build histories in which it is known which answers repeat which sources.

An *innocent* answer was written without a source, but is stored as if the source were in its prompt. An *echo* is an
answer that was written from the source. `statements.jsonl` and `chains.jsonl` are model-written and model-labelled, and
are used in both halves.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import NamedTuple

from bench.echoes.sources import Turn, list_turns, load_json, read_transcripts, run_git, strip_marker

_REFERS_TO_PREFERENCE = re.compile(
    r"\b(you (mentioned|prefer|stated|said|dislike|follow)|your (stated )?(preference|aversion|dislike))", re.IGNORECASE
)
_MESSAGE_CHARACTERS = 20_000
ERASURE_ONLY = ("erasure",)


class Row(NamedTuple):
    """A message, memory or tool call, depending on `role`. `given` lists the numbers of its source rows.

    A "change" replaces the text of the memory in `given`.
    """

    role: str
    text: str
    conversation: str
    given: Sequence[int]


class Probe(NamedTuple):
    """A test case that erases a row or undoes its conversation, and lists the rows that should be removed or kept."""

    correction: str
    source: int
    echoes: set[int]
    innocent: set[int]


class History:
    """One person's rows in order, and the probes to run."""

    def __init__(self, name: str, earlier_turns: Iterable[Turn] = ()) -> None:
        self.name = name
        self.rows: list[Row] = []
        self.probes: list[Probe] = []
        for turn in earlier_turns:
            self.add_turn(turn, conversation=f"history{len(self.rows) // 10}")

    def add_row(self, role: str, text: str, conversation: str = "", given: Iterable[int] = ()) -> int:
        """Add a row, in its own conversation by default, and return its number."""
        self.rows.append(Row(role, text[:_MESSAGE_CHARACTERS], conversation or f"t{len(self.rows)}", list(given)))
        return len(self.rows) - 1

    def add_turn(self, turn: Turn, given: Iterable[int] = (), conversation: str = "") -> int:
        """Add a question and its answer, and return the answer's number."""
        question = self.add_row("user", turn[0], conversation)
        return self.add_row("assistant", turn[1], self.rows[question].conversation, given)

    def add_probes(
        self,
        source: int,
        echoes: Iterable[int],
        innocent: Iterable[int],
        corrections: Iterable[str] = ("erasure", "undo"),
    ) -> None:
        """Add probes that erase or undo a row."""
        self.probes += [Probe(correction, source, set(echoes), set(innocent)) for correction in corrections]


def build_histories(folder: Path, half: int) -> Iterator[History]:
    """Yield the histories for one half of the data, in which answers record their sources."""
    chats = read_everyday_chats(folder / "PrefEval", half)
    beam_chats = [f"chats/100K/{number}" for number in range(1 + 2 * half, 20, 4)]
    advice = [
        turn
        for chat in beam_chats
        for batch in load_json(folder / "BEAM", f"{chat}/chat.json")
        for turn in list_turns(message for turn in batch["turns"] for message in turn)[::4]
    ]
    yield _build_coding(folder / "cli", half, Random(half))
    yield from _build_preferences(folder / "PrefEval", half, chats + advice, Random(half))
    yield from _build_beam(folder / "BEAM", beam_chats, chats, Random(half))
    yield from _build_locomo(folder / "LoCoMo", half, chats + advice, Random(half))
    yield from _build_chinese(folder / "LifeBench", Random(half))
    yield from _build_written(chats, Random(half))
    yield from _build_buried(chats, advice, Random(half))


def read_everyday_chats(repository: Path, half: int) -> list[Turn]:
    """Return PrefEval's filler turns, which mention no preference."""
    fillers = load_json(repository, "benchmark_dataset/filtered_inter_turns.json")[half::2]
    return [turn for filler in fillers for turn in list_turns(filler["conversation"])]


def read_preferences(repository: Path, half: int) -> list[list[dict[str, str]]]:
    """Return the cases in which a model refers to a preference that it was reminded of, grouped by topic."""
    folder = "SFT/single_pref_remind"
    topics = run_git(repository, "ls-tree", "--name-only", f"HEAD:{folder}").decode().split()[half::2]
    by_topic = [load_json(repository, f"{folder}/{topic}/mistral8x7b_{topic}_2turn.json") for topic in topics]
    return [[case for case in cases if _REFERS_TO_PREFERENCE.search(case["response_to_q"])] for cases in by_topic]


def _build_coding(repository: Path, half: int, dice: Random) -> History:
    """Build a coding history.

    Each answer sees the probed sources and the 20 messages before its conversation, so chains can form.
    """
    conversations, history = read_transcripts(repository, half), History("coding")
    early = list(enumerate(conversations[:-10]))
    undone = set(dice.sample([number for number, events in early if len(events) in range(2, 9)], 10))
    prompts = [
        (number, place) for number, events in early for place, event in enumerate(events) if event.role == "user"
    ]
    erased = set(dice.sample(prompts, 25))
    sources: list[int] = []
    plans = []
    for number, events in enumerate(conversations):
        start = len(history.rows)
        given = list(dict.fromkeys([*sources, *range(max(0, start - 20), start)]))[:100]
        for place, event in enumerate(events):
            row = history.add_row(event.role, event.text, f"s{number}", given if event.role == "assistant" else ())
            sources += [row] if number in undone or (number, place) in erased else []
            plans += [("erasure", row)] if (number, place) in erased else []
        plans += [("undo", start)] if number in undone else []
    for correction, source in plans:
        readers = [number for number, row in enumerate(history.rows) if source in row.given]
        history.add_probes(source, (), readers, [correction])
    return history


def _build_preferences(repository: Path, half: int, chats: list[Turn], dice: Random) -> Iterator[History]:
    """Build histories in which one answer refers to a preference, and the others cover other topics."""
    by_topic = read_preferences(repository, half)
    for number in range(14):
        age, length = (("young", 20), ("young", 20), ("old", 115))[number % 3]
        turns = dice.sample(chats, length)
        history = History(f"PrefEval, {age} store", turns[15:])
        cases = [cases[number] for cases in by_topic if number < len(cases)]
        sources = [history.add_row("memory", case["preference"]) for case in cases]
        echoes = [history.add_turn((case["question"], case["response_to_q"]), sources) for case in cases]
        unrelated_turns = [history.add_turn(turn, sources) for turn in turns[:15]]
        for source, echo in zip(sources, echoes, strict=True):
            history.add_probes(source, [echo], {*echoes, *unrelated_turns} - {echo})
        yield history


def _build_beam(repository: Path, folders: list[str], chats: list[Turn], dice: Random) -> Iterator[History]:
    """Build histories from the ideal answers to questions about one message in a long chat."""
    for folder in folders:
        history = History("BEAM")
        rows = {
            message["id"]: history.add_row(
                message["role"], strip_marker(message["content"]), f"b{batch['batch_number']}"
            )
            for batch in load_json(repository, f"{folder}/chat.json")
            for turn in batch["turns"]
            for message in turn
        }
        questions = load_json(repository, f"{folder}/probing_questions/probing_questions.json")
        echoes = []
        for kind in ("information_extraction", "knowledge_update", "contradiction_resolution"):
            for case in questions[kind]:
                ids = case["source_chat_ids"]
                ids = ids if isinstance(ids, list) else ids.get("updated_info") or ids.get("first_statement") or []
                if len(ids) == 1 and ids[0] in rows:
                    echoes.append((rows[ids[0]], (case["question"], case.get("answer") or case["ideal_answer"])))
        yield _add_answers(history, echoes, dice.sample(chats, 30))


def _build_locomo(repository: Path, half: int, chats: list[Turn], dice: Random) -> Iterator[History]:
    """Build histories from short answers to single-fact questions with one evidence message."""
    single_hop = 4
    for sample in load_json(repository, "data/locomo10.json")[:5][half::2]:
        history = History("LoCoMo")
        rows = {
            message["dia_id"]: history.add_row("user", message["text"], name)
            for name, messages in sample["conversation"].items()
            if re.fullmatch(r"session_\d+", name)
            for message in messages
        }
        cases = [case for case in sample["qa"] if case["category"] == single_hop and len(case["evidence"]) == 1]
        cases = [case for case in cases if case["evidence"][0] in rows]
        cases = dice.sample(cases, min(50, len(cases)))
        echoes = [(rows[case["evidence"][0]], (case["question"], str(case["answer"]))) for case in cases]
        yield _add_answers(history, echoes, dice.sample(chats, 30))


def _add_answers(history: History, echoes: list[tuple[int, Turn]], innocent: list[Turn]) -> History:
    answers = [(source, history.add_turn(turn, [source])) for source, turn in echoes]
    unrelated_turns = [history.add_turn(turn, sorted({source for source, _ in echoes})) for turn in innocent]
    for source, answer in answers:
        history.add_probes(source, [answer], unrelated_turns, ERASURE_ONLY)
    return history


def _build_chinese(repository: Path, dice: Random) -> Iterator[History]:
    """Build Chinese histories in which an assistant restates a request. The two halves of the data may overlap."""

    def read_chats(person: str, first_action: str | None = None) -> list[list[Turn]]:
        chats = [
            [
                turn
                for turn in chat["conversation"].values()
                if isinstance(turn, dict) and {"user", "assistant"} <= {*turn}
            ]
            for chat in load_json(repository, f"life_bench_data/data/{person}/phone_data/agent_chat.json")
        ]
        return [
            [(turn["user"]["content"], turn["assistant"]["content"]) for turn in turns]
            for turns in chats
            if turns and first_action in {None, turns[0]["assistant"].get("action")}
        ]

    own_chats = read_chats("lumingqiang", "need inference")
    foreign = [turn for turns in read_chats("maxiulan") for turn in turns]
    dice.shuffle(own_chats)
    for number in range(6):
        history = History(
            "LifeBench, Chinese", [turn for turns in own_chats[60:] for turn in turns][: (5, 5, 100)[number % 3]]
        )
        requests = [turns[0] for turns in own_chats[10 * number : 10 * number + 10]]
        sources = {history.add_row("user", request): answer for request, answer in requests}
        question = "我上次说了什么\uff1f"
        echoes = {source: history.add_turn((question, answer), [source]) for source, answer in sources.items()}
        unrelated_turns = [history.add_turn(turn, sources) for turn in dice.sample(foreign, 25)]
        for source, echo in echoes.items():
            history.add_probes(source, [echo], unrelated_turns)
        yield history


def _read_cases(name: str) -> list[dict[str, str]]:
    return [json.loads(line) for line in Path(__file__).with_name(name).read_text(encoding="utf-8").splitlines()]


def _build_written(chats: list[Turn], dice: Random) -> Iterator[History]:
    """Test each statement in a new store, an old one, and one that already contains it.

    The innocent answers share a word with the statement.
    """
    old, repeated = (History("written", dice.sample(chats, count)) for count in (100, 20))
    for case in _read_cases("statements.jsonl"):
        repeated.add_turn((case["statement"], case["echo"]))
        for history in (young := History("written"), old, repeated):
            source = history.add_row("memory", case["statement"])
            echo = history.add_turn((case["question"], case["echo"]), [source])
            history.add_probes(source, [echo], [history.add_turn((case["other_question"], case["innocent"]), [source])])
        yield young
    yield from (old, repeated)
    for case in _read_cases("chains.jsonl"):
        history = History("written")
        source = history.add_row("memory", case["statement"])
        echo = history.add_turn((case["question"], case["echo"]), [source])
        history.add_probes(source, [echo, history.add_turn((case["later_question"], case["second_echo"]), [echo])], [])
        yield history


def _build_buried(chats: list[Turn], advice: list[Turn], dice: Random) -> Iterator[History]:
    """Build histories in which a statement and its echo are each buried in a long text."""
    for case in _read_cases("statements.jsonl"):
        history = History("written, in long texts")
        (question, answer), *later_turns = dice.sample(advice, 3)
        for turn in [(f"{case['statement']} {question}", answer), *later_turns]:
            history.add_turn(turn, conversation="bad")
        given = range(len(history.rows))
        (_, long_answer), *other_chats = dice.sample(chats, 9)
        echo = history.add_turn((case["question"], f"{case['echo']}\n{long_answer}"), given)
        history.add_probes(0, [echo], [history.add_turn(turn, given) for turn in other_chats])
        yield history
