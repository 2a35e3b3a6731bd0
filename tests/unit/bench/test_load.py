"""The load test's report: its figures, the problems that it flags, and its plot."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from bench.load.memory import resident
from bench.load.report import LoadReport, list_problems, text

pytestmark = pytest.mark.unit
MIB = 1 << 20


def heard(growth: float) -> LoadReport:
    """Return a 400-second load report in which one process grows by `growth` bytes per second."""
    found = LoadReport()
    for second in range(400):
        found.requests.append((second, "search memories" if second % 2 else "add memory", 0.001 * (1 + second % 10)))
        held = {"serve": int(300 * MIB + growth * second), "kafka": 400 * MIB, "redis-server": (10 + second) * MIB}
        found.memory.append((second, held))
    return found


def test_the_load_report_breaks_down_latency_and_memory_usage() -> None:
    figures = heard(0).figures(400)
    assert (figures["requests"], figures["requests per second"], figures["errors"]) == (400, 1.0, 0)
    assert figures["latency ms"]["add memory"] == {"count": 200, "p50": 5.0, "p95": 9.0, "p99": 9.0, "max": 9.0}
    assert [quarter["count"] for quarter in figures["latency ms by quarter"]] == [100] * 4
    assert figures["memory MiB"]["serve"]["last to second"] == 1.0
    assert not list_problems(figures)
    assert "400 requests" in text(figures)


def test_memory_growth_and_errors_are_reported_as_problems() -> None:
    """Memory growth of five percent between the second and last quarters is a problem, and so is a single error."""
    growing = heard(0.15 * MIB)
    growing.errors.append("add memory: 500")
    said = list_problems(growing.figures(400))
    assert len(said) == 2
    assert "add memory: 500" in said[0]
    assert said[1].startswith("serve holds")
    assert not list_problems(heard(0.05 * MIB).figures(400))


def test_the_plot_is_valid_svg_with_a_line_for_each_process() -> None:
    picture = ET.fromstring(heard(1).picture(400, "a title & more"))  # noqa: S314 -- made above
    lines = [element for element in picture.iter() if element.tag.endswith("polyline")]
    assert [len(line.attrib["points"].split()) for line in lines] == [60, 60, 60, 400, 400, 400]
    assert "a title & more" in "".join(picture.itertext())


@pytest.mark.skipif(not Path("/proc/self").exists(), reason="memory is read from /proc")
def test_memory_is_measured_for_descendant_processes_only() -> None:
    assert resident(os.getppid())
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:  # noqa: S607 -- this process may have children
        assert not resident(child.pid)
