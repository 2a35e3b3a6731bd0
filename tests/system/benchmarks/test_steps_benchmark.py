"""The tool-step benchmark runs on tiny traces and finds the planted values."""

import json

import pytest

from tests.support.benchmarks import read_table, run_benchmark

pytestmark = pytest.mark.system


def test_steps_benchmark_finds_earlier_tool_results_in_prompts_and_retries(tmp_path):
    calls = [("c1", {}, "Booking\nZX-8812"), ("c2", {"booking": "ZX-8812"}, "Cancelled.")]
    airline = [{"role": "user", "content": "Cancel my booking."}]
    session = [{"type": "user", "uuid": "q", "message": {"content": "Cancel my booking."}}]
    for call_id, arguments, result in calls:
        call = {"id": call_id, "function": {"name": "book", "arguments": json.dumps(arguments)}}
        airline += [{"role": "assistant", "content": None, "tool_calls": [call]}]
        airline += [{"role": "tool", "tool_call_id": call_id, "content": result}]

        use = {"type": "tool_use", "id": call_id, "name": "book", "input": arguments}
        outcome = {"type": "tool_result", "tool_use_id": call_id, "content": result}
        session += [{"type": "assistant", "uuid": call_id, "message": {"id": call_id, "content": [use]}}]
        session += [{"type": "user", "uuid": f"{call_id} result", "message": {"content": [outcome]}}]
    (tmp_path / "airline.json").write_text(json.dumps([{"trial": 0, "task_id": 0, "traj": airline}]))
    (tmp_path / "session.jsonl").write_text("\n".join(map(json.dumps, session)))

    rows = read_table(run_benchmark("bench.steps.__main__", tmp_path / "airline.json", tmp_path, model="hashing"))
    for name in ("airline", "coding"):
        assert [rows[name][column] for column in ("Values", "In a retry", "Results whole")] == ["1.00"] * 3
