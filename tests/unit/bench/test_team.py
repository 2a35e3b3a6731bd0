"""The team benchmark covers the whole product and detects exceeded limits."""

import dataclasses

import pytest

from bench.team import completeness
from bench.team.bounds import Row, judge_memory, judge_times, read_limit_mib
from bench.team.phases import PHASES


def test_every_route_command_and_tool_is_benchmarked_or_explicitly_exempt():
    assert completeness.find_gaps() == []


def test_a_route_without_a_benchmark_is_reported(monkeypatch):
    operations = completeness.operations()
    new = dataclasses.replace(operations[0], method="PATCH", path="/new")
    monkeypatch.setattr(completeness, "operations", lambda: (*operations, new))

    assert [gap.partition(":")[0] for gap in completeness.find_gaps()] == ["PATCH /new"]


@pytest.mark.parametrize(("phase", "name"), [("copies", "audit import"), ("mcp", "tool list_memories")])
def test_a_command_or_tool_without_a_benchmark_step_is_reported(monkeypatch, phase, name):
    monkeypatch.delitem(PHASES, phase)

    assert name in [gap.partition(":")[0] for gap in completeness.find_gaps()]


def test_an_obsolete_benchmark_exemption_is_reported(monkeypatch):
    monkeypatch.setitem(completeness.EXCUSED, "a reason", ("GET /events", "gone"))

    assert [gap.partition(":")[0] for gap in completeness.find_gaps()] == ["GET /events", "gone"]


@pytest.mark.parametrize("role", ["gateway", "command", "sequencer", "projector", "router", "retention"])
def test_no_process_may_exceed_the_limit_in_its_manifest(role):
    limit = read_limit_mib(role)

    assert not judge_memory(Row("step", start_mib={role: limit}, peak_mib={role: limit}), 1)
    assert judge_memory(Row("step", start_mib={role: limit}, peak_mib={role: limit + 1}), 1)


@pytest.mark.parametrize(("streams", "growth"), [(True, 100), (False, 400)])
def test_the_memory_growth_limit_scales_with_the_data_size(streams, growth):
    row = Row("step", streams, start_mib={"gateway": 100}, peak_mib={"gateway": 100 + growth})

    assert not judge_memory(row, 1)
    assert judge_memory(row, 0.1)


@pytest.mark.parametrize("delay", [{"silent_seconds": 20}, {"write_seconds": [20]}])
def test_a_delay_is_flagged_only_if_the_processes_were_busy(delay):
    assert judge_times(Row("step", seconds=20, cpu_seconds={"gateway": 19}, **delay))
    assert not judge_times(Row("step", seconds=20, cpu_seconds={"gateway": 1}, **delay))
