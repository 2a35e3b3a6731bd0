"""The answers benchmark runs with a scripted endpoint or files, and resumes after an interruption."""

import json
import re

import pytest

from bench.recall.peers import LANCEDB
from tests.support import bench_data
from tests.support.benchmarks import read_table, require_peers, run_benchmark
from tests.support.chat_model import serve_chat_model

pytestmark = pytest.mark.system


@pytest.fixture
def measure(tmp_path):
    """Return a benchmark runner with tiny datasets.

    The two LoCoMo questions need one search, and BEAM's needs a lookup.
    """
    beam = bench_data.make_beam_chat(3)
    hidden = beam["chat.json"][0]["turns"][0][0]["content"]
    beam["probing_questions/probing_questions.json"] = {"hidden": [{"question": "Thanks!", "rubric": [hidden, "?"]}]}
    bench_data.write_files(tmp_path / "100K" / "1", beam)
    bench_data.write_files(tmp_path, {"locomo.json": bench_data.make_locomo(4)})
    data = ["--locomo", tmp_path / "locomo.json", 0, "--beam", tmp_path / "100K", 1]

    def run(*arguments, exit_code=0):
        arguments = (tmp_path / "work", *data, *arguments)
        return run_benchmark("bench.answers.__main__", *arguments, exit_codes=(exit_code,), model="hashing")

    run.query = hidden
    return run


def grade(task, answer):
    return [int(point in answer) for point in re.findall(r"POINT \d.*: (.*)", task)]


def script_endpoint(query):
    """Return a fake model that looks up `query` if it has no context, echoes its input, and grades by text matching."""

    def reply(request):
        messages = request.body["messages"]
        if request.body["model"] == "judge":
            task, _, answer = messages[1]["content"].partition("\nANSWER: ")
            return f"My grades: {grade(task, answer)}"
        if request.body.get("tools") and len(messages) == 2 and "<recalled" not in messages[1]["content"]:
            function = {"name": "context", "arguments": json.dumps({"query": query})}
            return {"content": None, "tool_calls": [{"id": "x", "type": "function", "function": function}]}
        return messages[-1]["content"]

    return reply


def check_scores(output):
    rows = read_table(output)
    assert rows["locomo, all"] == {"Count": "2", "none": "0.000", "mnemolog": "1.000", "tool": "1.000"}
    assert rows["beam, all"] == {"Count": "1", "none": "0.000", "mnemolog": "0.000", "tool": "0.500"}
    assert rows["beam, calls"]["tool"] == "1.00"


def test_interrupted_benchmark_resumes_without_repeating_model_requests(measure):
    with serve_chat_model() as model:
        arguments = ("--runs", "none", "mnemolog", "tool", "--url", model.url, "--model", "reader", "--judge", "judge")
        reply = script_endpoint(measure.query)
        model.script = [reply] * 4 + [401] + [reply] * 50
        measure(*arguments, exit_code=1)
        check_scores(measure(*arguments))
    # Nine answers, one tool call, and one failed request.
    assert sum(request.body["model"] == "reader" for request in model.requests) == 11


def test_benchmark_can_exchange_tasks_and_replies_through_files(measure, tmp_path):
    arguments = ("--runs", "none", "mnemolog", "tool", "--readers", 1)
    for _ in ("reading", "reading after a call", "grading"):
        assert "open tasks" in measure(*arguments, exit_code=3)
        for folder in (tmp_path / "work" / "tasks").iterdir():
            pages = "".join(page.read_text("utf-8") for page in sorted(folder.glob("page-*.txt")))
            tasks = re.findall(r"(?s)=== (.+?) ===\n(.*?)(?=\n=== |\Z)", pages)
            replies = [reply for identifier, task in tasks for reply in do_task(identifier, task, measure.query)]
            (folder / "replies.jsonl").write_text("\n".join([*map(json.dumps, replies), '{"id": "torn']), "utf-8")
    check_scores(measure(*arguments))
    measure(*arguments, "--budget", 500, exit_code=2)


def test_an_edited_question_does_not_get_the_old_answer(measure, tmp_path):
    def ask(question, points, exit_code):
        path = tmp_path / "questions.jsonl"
        path.write_text(json.dumps({"id": "beam1-100", "question": question, "points": points}), "utf-8")
        measure("--runs", "none", "--questions", path, exit_code=exit_code)

    ask("Where?", ["Oslo"], exit_code=3)
    ask("When?", ["May"], exit_code=2)
    ask("Where?", "Oslo", exit_code=2)


def do_task(identifier, task, query):
    if task.startswith("QUESTION") and "\nPOINT 1" in task:
        head, *answers = task.split("\nANSWER ")
        return [{"id": answer.partition(":")[0], "points": grade(head, answer)} for answer in answers]
    if "You may call the tool" in task and "<recalled" not in task:
        return [{"id": identifier, "calls": [{"query": query}]}]
    return [{"id": identifier, "answer": task}]


def test_lancedb_can_be_run_as_a_peer(measure):
    require_peers([LANCEDB], "answer-peers")
    with serve_chat_model() as model:
        model.script = [script_endpoint("")] * 10
        output = measure("--runs", "lancedb", "--url", model.url, "--model", "reader", "--judge", "judge")
    assert read_table(output)["locomo, all"]["lancedb"] == "1.000"
