"""The run on one team's data covers the whole product, and its bounds can fail."""

import dataclasses

import pytest

from bench.team import completeness
from bench.team.bounds import Row, judge_memory, judge_times, read_limit_mib
from bench.team.phases import PHASES


def test_every_route_command_and_tool_is_measured_or_excused():
    assert completeness.find_gaps() == []


def test_a_new_route_is_reported(monkeypatch):
    operations = completeness.operations()
    new = dataclasses.replace(operations[0], method="PATCH", path="/new")
    monkeypatch.setattr(completeness, "operations", lambda: (*operations, new))

    assert [gap.partition(":")[0] for gap in completeness.find_gaps()] == ["PATCH /new"]


@pytest.mark.parametrize(("phase", "name"), [("copies", "audit import"), ("mcp", "tool list_memories")])
def test_a_command_or_tool_without_a_step_is_reported(monkeypatch, phase, name):
    monkeypatch.delitem(PHASES, phase)

    assert name in [gap.partition(":")[0] for gap in completeness.find_gaps()]


def test_an_obsolete_excuse_is_reported(monkeypatch):
    monkeypatch.setitem(completeness.EXCUSED, "a reason", ("GET /events", "gone"))

    assert [gap.partition(":")[0] for gap in completeness.find_gaps()] == ["GET /events", "gone"]


@pytest.mark.parametrize("role", ["gateway", "command", "sequencer", "projector", "router", "retention"])
def test_no_process_may_exceed_the_limit_in_its_manifest(role):
    limit = read_limit_mib(role)

    assert not judge_memory(Row("step", start_mib={role: limit}, peak_mib={role: limit}), 1)
    assert judge_memory(Row("step", start_mib={role: limit}, peak_mib={role: limit + 1}), 1)


@pytest.mark.parametrize(("streams", "growth"), [(True, 100), (False, 400)])
def test_the_allowed_growth_shrinks_with_the_data(streams, growth):
    row = Row("step", streams, start_mib={"gateway": 100}, peak_mib={"gateway": 100 + growth})

    assert not judge_memory(row, 1)
    assert judge_memory(row, 0.1)


@pytest.mark.parametrize("delay", [{"silent_seconds": 20}, {"write_seconds": [20]}])
def test_a_delay_only_counts_if_the_processes_were_working(delay):
    assert judge_times(Row("step", seconds=20, cpu_seconds={"gateway": 19}, **delay))
    assert not judge_times(Row("step", seconds=20, cpu_seconds={"gateway": 1}, **delay))
