"""Every route, command and MCP tool stays within its memory limit on the team benchmark at 10% scale."""

import csv
import sys

import pytest

from tests.support.benchmarks import run_benchmark


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("runtime", ["embedded", "kafka"])
def test_team_benchmark_stays_within_its_memory_limits(runtime, request, tmp_path):
    if sys.platform != "linux":
        pytest.skip("memory is read from /proc")
    table = tmp_path / "table.tsv"
    arguments = ["--runtime", runtime, "--scale", 0.1, "--untimed", "--table", table]
    if runtime == "kafka":
        arguments += ["--kafka", request.getfixturevalue("kafka").servers]

    run_benchmark("bench.team.__main__", *arguments)

    with table.open(encoding="utf-8") as file:
        rows = {row["name"]: row for row in csv.DictReader(file, delimiter="\t")}
    # The limits are only meaningful if the audit response is larger than the server may buffer.
    assert int(rows["GET /audit/history since the start"]["bytes"]) > 25_000_000
    assert not any(row["faults"] for row in rows.values())
