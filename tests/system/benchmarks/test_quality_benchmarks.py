"""The recall, echo, learning and masking benchmarks run on tiny datasets and find the planted examples."""

import json
import re

import pytest

from bench import handbook
from tests.support import bench_data, models
from tests.support.bench_data import make_sentence, write_files
from tests.support.benchmarks import ROOT, read_table, run_benchmark

pytestmark = pytest.mark.system


def read_counts(output):
    return {label: (int(part), int(total)) for label, part, total in re.findall(r"(.+): (\d+) of (\d+)", output)}


def test_cache_breakpoints_reduce_cost_without_losing_evidence(tmp_path):
    beam = bench_data.make_beam_chat(1)
    beam["chat.json"][0]["turns"][0][1]["content"] = "More on that. " * 100
    write_files(tmp_path / "beam" / "2", beam)
    locomo = bench_data.make_locomo()
    sessions = locomo[5]["conversation"]  # The second session refers to the first, so its turns recall context.
    sessions["session_2"] = [{**turn, "dia_id": "D2", "text": f"And {turn['text']}?"} for turn in sessions["session_1"]]
    sessions["session_2_date_time"] = sessions["session_1_date_time"]
    write_files(tmp_path, {"locomo.json": locomo})

    arguments = (tmp_path / "locomo.json", tmp_path / "beam", "--chats", 1, "--turns", 10)
    rows = read_table(run_benchmark("bench.cost", *arguments, model="hashing"))
    for name in ("chat route", "`window=8000`"):
        row = {column: float(value.replace(",", "")) for column, value in rows[name].items() if column != "Prompt"}
        assert row["Prefix cache"] < row["Breakpoints"] < row["No cache"] < row["Unmarked"]
        assert row["Evidence"] == 1


def test_shared_memory_benchmark_finds_rules_and_personal_evidence(tmp_path):
    rules, said = {str(number): make_sentence() for number in range(5)}, make_sentence()
    turn = {"dia_id": "D1:1", "speaker": "Ann", "clean_text": said, "date_time": "29.12.2023, 00:51:12"}
    chat = {"session_1": [turn], "qa": [{"question": f"{said[:-1]}?", "evidence": ["D1:1"]}]}
    asked = {"question": f"{rules['2'][:-1]}?", "scenario": "I am new here.", "gold_snippet_id": "2"}
    files = {"locomo": bench_data.make_locomo(), "realtalk/1.json": chat, "realtalk/2.json": chat}
    write_files(tmp_path, files | {"sharc/id2snippet.json": rules, "sharc/open_retrieval_sharc_test.json": asked})

    paths = [tmp_path / name for name in ("locomo", "realtalk", "sharc")]
    pages = dict.fromkeys(handbook.UNASKED_PAGES, "")
    for question in handbook.read_questions():
        pages[question.page] = pages.get(question.page, "") + f"{question.text}\n\n{' '.join(question.needs)}\n\n"
    options = ["--chats", 1, "--turns", 2, "--handbooks", write_files(tmp_path / "handbooks", pages)]
    rows = read_table(run_benchmark("bench.shared", *paths, *options, model="hashing"))
    assert float(rows["handbook: all that the answer needs"]["On"]) > 0.9
    assert float(rows["the right rule, for a bare question"]["On"]) == 1
    assert [float(rows[f"{corpus}: personal evidence"]["On"]) for corpus in ("LoCoMo", "REALTALK")] == [1, 1]


def test_recall_benchmark_finds_locomo_evidence_and_a_quoted_preference(tmp_path):
    stated = make_sentence()
    files = {
        "locomo": bench_data.make_locomo()[:6],
        "koala": '{"prompt": "Write a poem."}\n' * 2,
        "clinc": {"test": [["hello", "greeting"]]},
        "sgd": [bench_data.make_dialogue()],
        "prefeval/places.json": [{"preference": stated, "question": f"{stated[:-1]}?"}],
    }
    write_files(tmp_path, files)
    options = [f"--{name}={tmp_path / name}" for name in ("koala", "clinc", "sgd", "prefeval")]
    figures = json.loads(
        run_benchmark("bench.recall.__main__", tmp_path / "locomo", *options, "--everyday", model="hashing")
    )
    assert figures["mnemolog, 10 hits: evidence"] == figures["PrefEval in 10 hits"] == 1
    assert figures["tokens for small talk"] == 0


def test_recall_benchmark_finds_a_quoted_turn_in_beam(tmp_path):
    write_files(tmp_path / "2", bench_data.make_beam_chat(3))
    figures = json.loads(run_benchmark("bench.recall.__main__", tmp_path, model="hashing"))
    assert figures["mnemolog, 10 hits: evidence"] == 1


def test_questions_benchmark_counts_misses_and_hits(tmp_path):
    resolution = {"Value": {"FutureResolution": {"date": "2019-03-02"}}}
    case = {
        "Input": "I leave tomorrow",
        "Context": {"ReferenceDateTime": "2019-03-01T00:00:00"},
        "Results": [resolution],
    }
    files = {
        "wordings_checking.txt": f"What do you know about me?\n{make_sentence()}\n",
        "data_full.json": {"test": [["what do i have to do today", "todo_list"], ["hello", "greeting"]]},
        "sgd/test/1.json": [bench_data.make_dialogue()],
        "realtalk/1.json": {},
        "realtalk/2.json": {"session_1": [{"clean_text": "I will swim tomorrow."}]},
        "bsd/test.json": [bench_data.make_business_scene()],
        "ChatbotData.csv": "Q\n안녕\n고마워\n",
        "Specs/English/DateParser.json": [case, case],
    }
    counts = read_counts(run_benchmark("bench.questions", write_files(tmp_path, files)))
    assert counts["overview, missed"] == (1, 2)
    assert counts["bookings, not found for their day"] == counts["English days, missed"] == (0, 1)


@pytest.mark.timeout(900)
def test_the_echoes_benchmark_reports_each_group_and_misses_no_literal_echo(tmp_path):
    for cases in (ROOT / "bench/echoes").glob("*.jsonl"):
        write_files(tmp_path, {cases.name: cases.read_text("utf-8").splitlines()[0]})
    constants = {
        # The case files are read from this module's folder.
        "bench.echoes.histories.__file__": str(tmp_path / "histories.py"),
        "bench.echoes.languages._XQUAD": {"en": "English"},
        "bench.echoes.languages._EARLIER_TURNS": [0],
        "bench.echoes.languages._SOURCES": 2,
        "bench.echoes.languages._INNOCENT_ANSWERS": 2,
        "bench.echoes.later_messages._DIALOGUES": 1,
    }
    rows = read_table(
        run_benchmark("bench.echoes.__main__", bench_data.write_echo_sources(tmp_path), constants=constants)
    )
    assert {"coding", "SGD, steps", "coding, steps", "XQuAD, English", "BSD, Japanese"} <= rows.keys()
    assert any(name.startswith("XQuAD, a wrong") for name in rows)
    assert rows["LoCoMo"]["Echoes missed"].startswith("0.0 % of")
    assert rows["LoCoMo"]["Innocent, taken"].startswith("0.0 % of")


def test_learning_benchmark_counts_facts_from_both_speakers(tmp_path):
    bench_data.write_repository(tmp_path / "LoCoMo", {"data/locomo10.json": bench_data.make_locomo(4)})
    output = run_benchmark("bench.learning.__main__", tmp_path, "--measure", "guards")
    assert {"own facts, kept: 5", "foreign facts: 5", "foreign facts, kept: 0"} <= set(output.splitlines())


def test_learning_benchmark_evaluates_pairs_with_a_model(tmp_path):
    with models.serving() as model:
        options = ("--measure", "pairs", "--url", model.reset().url, "--model", "small")
        output = run_benchmark("bench.learning.__main__", tmp_path, *options, exit_codes=(0, 1))
    assert re.search(r"^changed: [1-9]", output, re.MULTILINE), output


def test_the_hook_benchmark_replays_the_newer_transcript_and_finds_the_rules(tmp_path):
    write_files(tmp_path, {f"{number}.jsonl": bench_data.make_transcript(number, 2) for number in range(2)})
    figures = json.loads(run_benchmark("bench.hook_contexts", tmp_path, model="hashing"))
    assert (figures["prompts"], figures["rules"]) == (2, 1)


def test_masking_benchmark_detects_hex_keys_without_changing_other_messages(tmp_path):
    files = {"settings/shop": "API_KEY=\nPORT=8080\n", "transcripts/0": bench_data.make_transcript(0, 1)}
    write_files(tmp_path, files)
    output = run_benchmark("bench.masking", tmp_path / "settings", tmp_path / "transcripts", "--half", "tuning")
    counts = read_counts(output)
    assert (counts["missed: a secret's name, hexadecimal"], counts["changed: messages"]) == ((0, 5), (0, 2))


def test_multilingual_masking_benchmark_detects_german_passwords(tmp_path):
    wheel = bench_data.write_translations(tmp_path / "django.whl", "de", {"Password": "Passwort", "February": "Feber"})
    output = run_benchmark("bench.masking_languages", wheel, constants={"bench.masking_languages._LANGUAGES": ["de"]})
    assert read_counts(output)["missed: a password in ASCII"] == (0, 5)
