"""Every route, command and MCP tool stays within its memory bound on a tenth of one team's data."""

import csv
import sys

import pytest

from tests.support.benchmarks import run_benchmark


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("runtime", ["embedded", "kafka"])
def test_no_step_exceeds_its_memory_bound(runtime, request, tmp_path):
    if sys.platform != "linux":
        pytest.skip("memory is read from /proc")
    table = tmp_path / "table.tsv"
    arguments = ["--runtime", runtime, "--scale", 0.1, "--untimed", "--table", table]
    if runtime == "kafka":
        arguments += ["--kafka", request.getfixturevalue("kafka").servers]

    run_benchmark("bench.team.__main__", *arguments)

    with table.open(encoding="utf-8") as file:
        rows = {row["name"]: row for row in csv.DictReader(file, delimiter="\t")}
    # The bounds only mean something if the audit reads returned more data than the server may hold.
    assert int(rows["GET /audit/history since the start"]["bytes"]) > 25_000_000
    assert not any(row["faults"] for row in rows.values())
