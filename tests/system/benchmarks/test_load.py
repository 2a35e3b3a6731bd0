"""Run the load benchmark for a few seconds against its own server."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system


def test_the_load_benchmark_runs_against_a_server_without_errors(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "bench.load", "--minutes", "0.1", "--rate", "100", "--agents", "8"]
    command += ["--model", "hashing", "--report", str(tmp_path / "report")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    figures = json.loads((tmp_path / "report.json").read_text())
    assert figures["errors"] == 0, figures["first errors"]
    assert {"append event", "add memory", "search memories"} <= set(figures["latency ms"])
    assert "serve" in figures["memory MiB"]
    assert (tmp_path / "report.svg").read_text().startswith("<svg")
    assert done.stderr == ""
