"""Benchmarks that the manual names as a method still run."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.unit, pytest.mark.slow]


@pytest.fixture
def run_benchmark(monkeypatch):
    """Return a function that runs a benchmark, and returns the rows of its table by their first cell."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")

    def run(name, *arguments):
        command = [sys.executable, "-m", f"bench.{name}", *map(str, arguments)]
        lines = subprocess.check_output(command, cwd=Path(__file__).parents[3], text=True).splitlines()
        rows = [line.strip("| ").split(" | ") for line in lines if line.startswith("|")]
        return {row[0]: dict(zip(rows[0][1:], row[1:], strict=True)) for row in rows[2:]}

    return run


def test_the_benchmark_of_the_window_finds_the_evidence_of_a_short_chat(run_benchmark, tmp_path):
    turns = [{"dia_id": f"D1:{n}", "speaker": "AB"[n % 2], "text": f"Room {n} is free."} for n in range(20)]
    sample = {
        "conversation": {"session_1": turns, "session_1_date_time": "1:00 pm on 8 May, 2023"},
        "qa": [{"category": 1, "question": "Which room was named first?", "evidence": ["D1:0"]}],
    }
    chats = tmp_path / "locomo10.json"
    chats.write_text(json.dumps([sample] * 10), "utf-8")
    rows = run_benchmark("window", chats, "--chats", 1, "--turns", 3)
    assert float(rows["`window=8000`"]["Evidence"]) == 1
    assert float(rows["`window=8000`"]["Prefix"]) > float(rows["`recent=10`"]["Prefix"])


def test_the_benchmark_of_the_chat_route_prints_a_figure_in_each_row(run_benchmark):
    rows = run_benchmark("chat", "--rounds", 2, "--streams", 2, "--events", 100)
    assert rows
    assert all(any(map(str.isdigit, cell)) for row in rows.values() for cell in row.values())
