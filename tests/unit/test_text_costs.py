"""No text costs more than prose of its length: the work on a long run of anything grows with its length, not faster.

No count of calls sees the work inside `re` and `unicodedata`. So this compares the processor time for a text with that
for an eighth of it, a ratio that does not depend on the machine's speed: 8 if the work is linear, and up to 64 if it is
quadratic. A step fails only if it is above the bound in every attempt, which a busy machine does not bring about.
"""

import gc
import json
import random
import re
import sys
import time
import unicodedata
import uuid
from collections import defaultdict
from datetime import UTC
from functools import partial

import pytest

from mnemolog import Memory
from mnemolog.cli.terminal import json_lines, tables
from mnemolog.client.importer import import_items, read_exports
from mnemolog.domain.coding_agents import extract_typed, prepare_text
from mnemolog.domain.ports.storage import embedded_part
from mnemolog.domain.speech import strip_machinery
from mnemolog.extraction.citing import Citer
from mnemolog.extraction.dating import choose_date
from mnemolog.extraction.guards import Guard
from mnemolog.extraction.pieces import TranscriptLine, split_line
from mnemolog.projections.recall.passages import find_passage
from mnemolog.projections.recall.token_count import estimate_tokens
from mnemolog.projections.recall.wording import split_words
from mnemolog.projections.words.stop_words import is_stop_word

pytestmark = pytest.mark.unit

SEED = 7
GROWTH = 8
MOST_RATIO = 3 * GROWTH
ATTEMPTS = 5
LEAST_SECONDS = 0.000_2
"""Shorter times say more about the clock and the caches than about the work."""
MARKS = "\u0301\u0323"
CLASSES = ["a", "A", "7", " ", "\n", ".", "-", "\u0663", "\u6f22", "\u0e01\u0e48", "\U0001f600", "\u200d", MARKS]
PATTERNS = [
    *("1 ", "1,", "a1", "a.", "a-", "a@", "a/", "a'", ". ", "A. ", "\r", "\t", " \n", "ha", "\ufdfa", "\u0f73", "\\n"),
    *("<", "<think>", "</think>", "<recalled ", "<recalled note=>", "\n<ide_a>", "[", "[since ", "{", '"', "`"),
    *("://", "://a:", "token=", "password: ", "bearer ", "eyJ", "sk-", "1Q~", "curl ", "mysql -a ", "--a-"),
    *("KEY=a(", "\nDB_PASS=x ", 'token="', "key is ", "key=/a", "A_B={{", "Cookie: a=b; ", "pwd>"),
    *(" -u a -p ", "login -a ", "\nENV A_PASS ", "machine a login "),
    *("-----BEGIN PRIVATE KEY-----", "\ue200", "\u3010a\u2020", "- ", "<!--", "=", "*", "#", "a" * 59 + " "),
]  # fmt: skip


def draw_runs():
    """Return a few characters of each category of Unicode, and mixtures of the patterns."""
    chance = random.Random(SEED)
    categories = defaultdict(list)
    for character in map(chr, range(1, 0x3400)):
        categories[unicodedata.category(character)].append(character)
    classes = ["".join(chance.choices(members, k=3)) for members in categories.values()]
    return classes + ["".join(chance.sample(CLASSES + PATTERNS, 2)) for _ in range(10)]


def make_text(run, length):
    """The run has other characters at both ends, since a pattern backtracks when it fails."""
    return f"A{run * (length // len(run))}\u00e9! Zebras?"


def measure_steps(steps):
    seconds = {}
    gc.disable()
    try:
        for name, step in steps:
            begun = time.process_time()
            step()
            seconds[name] = time.process_time() - begun
    finally:
        gc.enable()
    return seconds


def find_costly_steps(list_steps, length):
    """Return the steps whose time grows faster than the length in each attempt, with their lowest ratios."""
    ratios = defaultdict(lambda: sys.maxsize)
    for _ in range(ATTEMPTS):
        short, long = (measure_steps(list_steps(size)) for size in (length // GROWTH, length))
        for name, seconds in long.items():
            ratios[name] = min(ratios[name], round(seconds / max(short[name], LEAST_SECONDS)))
        if max(ratios.values()) <= MOST_RATIO:
            break
    return {name: ratio for name, ratio in ratios.items() if ratio > MOST_RATIO}


def find_costly_runs(list_steps, runs, length):
    costly = {run: find_costly_steps(partial(list_steps, run), length) for run in runs}
    return {ascii(run): steps for run, steps in costly.items() if steps}


def test_the_comparison_tells_quadratic_work_from_linear():
    def list_steps(length):
        yield "linear", partial(re.search, r"\d,", "7" * length)
        yield "quadratic", partial(re.search, r"\d+,", "7" * length)

    assert find_costly_steps(list_steps, 2_400).keys() == {"quadratic"}


READERS = {
    "masking": prepare_text,
    "typed": extract_typed,
    "speech": partial(strip_machinery, by_assistant=True),
    "embedded part": embedded_part,
    "words": split_words,
    "stop word": is_stop_word,
    "tokens": estimate_tokens,
    "passage": lambda text: find_passage(text, "zebras", 400),
    "pieces": lambda text: list(split_line(TranscriptLine(0, "user", text), 800)),
    "citing": lambda text: Citer([TranscriptLine(0, "user", text)]).cite("The user keeps zebras."),
    "dating": lambda text: choose_date(f"I {text}", 0, UTC),
    "guards": lambda text: Guard(lines := [TranscriptLine(0, "user", f"{text}?")]).rejects("Keeps zebras.", lines, 0),
    "terminal": lambda text: (tables.escape_controls(text), tables.strip_controls(text)),
    "json lines": lambda text: list(json_lines.documents(iter([f'"{{{text}']))),
}


def test_no_run_of_characters_makes_a_text_function_quadratic():
    def list_steps(run, length):
        return [(name, partial(read, make_text(run, length))) for name, read in READERS.items()]

    assert find_costly_runs(list_steps, CLASSES + PATTERNS + draw_runs(), 8_000) == {}


def preview_import(path, content):
    path.write_text(content, "utf-8")
    import_items(None, read_exports([path]), user="ann")


def render_exports(text):
    """Return a file for each reader that looks into texts."""
    answer = {"role": "assistant", "content": text}
    user = {"role": "user", "content": text}
    records = [
        {"memory": text, "owner": text, "created_at": text, text: "x"},
        {"mapping": {"a": {"message": answer}}, "current_node": "a"},
        {"uuid": "c", "chat_messages": [{"sender": "assistant", "text": text}]},
        {"chat": {"history": {"messages": {"a": answer}, "currentId": "a"}}},
        {"uuid": "a", "parentUuid": None, "type": "user", "message": user},
        {"type": "session_meta", "payload": {"id": "s"}},
        {"type": "response_item", "payload": {"type": "message", **user}},
    ]
    return {
        "records.jsonl": "\n".join(map(json.dumps, records)),
        "broken.json": text[1:],
        "notes.md": f"{text[1:]}\n\n# {text}\n{text}\n- tea\n",
        "table.csv": f"{text[1:]}\nmemory,owner\n{text},{text}\n",
    }


def test_no_run_of_characters_makes_an_import_quadratic(tmp_path):
    def list_steps(run, length):
        exports = render_exports(make_text(run, length))
        return [(name, partial(preview_import, tmp_path / name, content)) for name, content in exports.items()]

    runs = [
        *CLASSES,
        "<think>",
        "[",
        "{",
        '"',
        "`",
        "*",
        "#",
        "\ue200",
        "\u3010a\u2020",
        "- ",
        "<!--",
        "=",
        "a@",
        "A. ",
    ]
    assert find_costly_runs(list_steps, runs, 16_000) == {}


@pytest.mark.parametrize(
    ("name", "render", "length"),
    [
        ("notes.md", lambda length: f"# {'tea ' * (length // 4)}\n" + "- tea\n" * (length // 200), 200_000),
        ("broken.jsonl", lambda length: ("{" + "x" * 99 + "\n") * (length // 100), 400_000),
    ],
    ids=["many notes under a long heading", "many broken lines"],
)
def test_the_parts_of_a_file_do_not_each_cost_the_whole(tmp_path, name, render, length):
    def list_steps(size):
        yield name, partial(preview_import, tmp_path / name, render(size))

    assert find_costly_steps(list_steps, length) == {}


@pytest.fixture(scope="module")
def memory(tmp_path_factory):
    with Memory(tmp_path_factory.mktemp("memory"), model="hashing") as opened:
        yield opened


def list_calls(memory, run, length):
    """Yield the calls that read a person's texts, each as a step."""
    text = make_text(run, length)
    query = make_text(run, length // 10)
    user = uuid.uuid4().hex
    talk = memory.conversation("paste", user=user)
    entry = memory.add("Ann likes tea.", user=user)
    yield "update", lambda: (memory.update(entry.id, text=text), memory.wait_indexed(user=user))
    yield "add", lambda: (talk.add("user", text), talk.add("assistant", text), memory.wait_indexed(user=user))
    yield "search", lambda: memory.search(query, user=user)
    yield "search_messages", lambda: memory.search_messages(query, user=user)
    yield "conversations", lambda: memory.conversations(user=user)
    yield "turn", lambda: memory.conversation("other", user=user).begin_turn(text).finish(text)
    memory.update(entry.id, text=f"{text} No.")
    yield "context", lambda: memory.context("Zebras?", user=user)
    yield "undo", lambda: memory.undo(conversation="paste", user=user)
    yield "erasure about", lambda: memory.plan_erasure(user=user, about=entry.id)
    yield "erasure containing", lambda: memory.plan_erasure(user=user, containing="hunter2")
    yield "move", lambda: memory.import_person(memory.export(user=user), user=f"{user}2", dry_run=True)
    turn = memory.conversation("late", user=user).begin_turn("Zebras?")
    assert entry.id in [item.id for item in turn.context.items]
    memory.delete(entry.id)
    yield "late answer", lambda: turn.finish(text)


@pytest.mark.parametrize("run", ["a", "7", " ", "\n", ".", "\u6f22", "\U0001f600", MARKS, "1 ", "A. "], ids=ascii)
def test_no_run_of_characters_makes_a_call_quadratic(memory, run):
    assert find_costly_steps(partial(list_calls, memory, run), 48_000 if run == MARKS else 16_000) == {}
