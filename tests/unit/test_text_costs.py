"""Text processing takes linear time, even on a long run of any one pattern.

Call counts cannot see the work inside `re` and `unicodedata`, so these tests compare CPU times for two lengths.
Patterns and functions are discovered in the source, and get texts built from their own loops and literals.
`--nightly NUMBER` tries six times as many texts, with that seed.

A finding names the subject and its text. Fix the code, or if a limit makes it harmless, name that limit in `ACCEPTED`.
"""

import gc
import json
import re
import signal
import sys
import time
import uuid
from collections import defaultdict
from functools import partial

import pytest

from mnemolog import Memory
from mnemolog.client.importer import import_items, read_exports
from tests.support.text_costs.discovery import list_functions, list_patterns
from tests.support.text_costs.drivers import list_drivers
from tests.support.text_costs.runs import Run, draw_runs
from tests.support.text_costs.timing import Subject, find_slow

pytestmark = pytest.mark.unit
needs_timer = pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="needs a POSIX timer")

SEED = 8
RUNS, NIGHTLY_RUNS = 24, 150
ACCEPTED = {
    r"mnemolog\.(cli\.people:'\\\\d\+ agents|cli\.terminal\.parser:_CHOICE|cluster\.clients:)": "no user's text",
    r"mnemolog\.domain\.aggregates\.space:_URL": "a URL has at most 2,083 characters",
    r"mnemolog\.domain\.text\.masking\.values(:_ITS_OWN_NAME|\.is_placeholder)": "200 characters are judged",
    r"mnemolog\.recall\.memories\.handbook:_STEPS": "3,000 characters are searched",
    r"language \d+:about_(person|talk|plans|answer)": "only short questions are matched",
}
"""Name patterns of code that is known to be superlinear, each with the limit that makes it harmless."""


@needs_timer
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("list_subjects", [list_patterns, list_functions, list_drivers])
def test_all_text_processing_runs_in_linear_time(list_subjects, pytestconfig):
    night = pytestconfig.getoption("--nightly")
    seed, most_runs = (night, NIGHTLY_RUNS) if night else (SEED, RUNS)
    subjects = [subject for subject in list_subjects(seed) if not re.match("|".join(ACCEPTED), subject.name)]
    assert subjects

    findings = find_slow(subjects, seed, most_runs)
    assert not findings, "\n".join(f"{name}: {finding}" for name, finding in findings.items())


@needs_timer
def test_slow_patterns_are_distinguished_from_linear_ones():
    def make_subject(source):
        return Subject(source, partial(partial, re.findall, source), draw_runs(source, 0, SEED))

    slow, linear = [r"\d+,", r"<note>.*?</note>", r"key=(?:\w+ ?)+;"], [r"(?<!\d)\d++,", r"<note>[^<]*</note>"]
    assert [*find_slow(map(make_subject, slow + linear), SEED, RUNS)] == slow


@needs_timer
def test_a_single_timing_spike_in_linear_work_is_not_reported():
    def work(text):
        end = time.thread_time() + len(text) * (1e-6 if len(text) < 10_000 else 3e-6)
        while time.thread_time() < end:
            pass

    assert find_slow([Subject("jump", partial(partial, work), [Run("a")], takes_junk=False)], SEED, RUNS) == {}


def test_patterns_and_functions_are_discovered_automatically():
    names = {subject.name for subject in (*list_patterns(SEED), *list_functions(SEED))}
    assert {
        "language 0:recent",
        "mnemolog.projections.words.content_words:_FIGURE",
        "mnemolog.domain.chat.speech.strip_machinery(by_assistant)",
        "mnemolog.domain.chat.coding_agents.prepare_text()",
        "mnemolog.recall.language.passages.find_passage()",
    } <= names


# ---- imports and calls -----------------------------------------------------------------------------------------------
# These open files and use several threads, so the process's CPU time is compared for a text and an eighth of it. A step
# fails only if it exceeds the bound in every attempt, so a busy machine does not cause failures.

GROWTH = 8
MOST_RATIO = 3 * GROWTH
ATTEMPTS = 5
LEAST_SECONDS = 0.000_2
"""Shorter timings mostly measure clock and cache noise."""
MARKS = "\u0301\u0323"
CLASSES = ["a", "A", "7", " ", "\n", ".", "-", "\u0663", "\u6f22", "\u0e01\u0e48", "\U0001f600", "\u200d", MARKS]


def make_text(run, length):
    """Surround the run with other characters, because a pattern only backtracks when it fails."""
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


def test_the_comparison_distinguishes_quadratic_work_from_linear():
    def list_steps(length):
        yield "linear", partial(re.search, r"\d,", "7" * length)
        yield "quadratic", partial(re.search, r"\d+,", "7" * length)

    # The short run must take milliseconds, or one cold cache in any attempt would hide the growth.
    assert find_costly_steps(list_steps, 12_000).keys() == {"quadratic"}


def preview_import(path, content):
    path.write_text(content, "utf-8")
    import_items(None, read_exports([path]), user="ann")


def render_exports(text):
    """Return a sample file for each importer that parses text."""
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


def test_no_character_run_makes_an_import_take_quadratic_time(tmp_path):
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
def test_a_file_with_many_parts_is_imported_in_linear_time(tmp_path, name, render, length):
    def list_steps(size):
        yield name, partial(preview_import, tmp_path / name, render(size))

    assert find_costly_steps(list_steps, length) == {}


@pytest.fixture(scope="module")
def memory(tmp_path_factory):
    with Memory(tmp_path_factory.mktemp("memory"), model="hashing") as opened:
        yield opened


def list_calls(memory, run, length):
    """Yield each API call that processes user text, as a step."""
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
def test_no_character_run_makes_an_api_call_take_quadratic_time(memory, run):
    assert find_costly_steps(partial(list_calls, memory, run), 48_000 if run == MARKS else 16_000) == {}
