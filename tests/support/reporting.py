"""Progress reports for long runs: immediate failures, and the cost of each test.

`--timings FILE` gets a line for each test: CPU seconds, waiting seconds and its id. The CPU time includes
the child processes that have ended, so a shared server counts for the test after which it stops. The run then
ends with a table of its most costly files.
"""

import os
import time
from collections import Counter
from pathlib import Path

import pytest

_LISTED_FILES = 20


def pytest_addoption(parser):
    parser.addoption("--timings", type=Path, metavar="FILE", help="write the CPU and waiting seconds of each test")
    parser.addoption("--instafail", action="store_true", help="print each failure at once, and not only at the end")


def pytest_configure(config):
    config.pluginmanager.register(Stopwatch())
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Reporter(config))


class Stopwatch:
    """Measures a test, with its fixtures, in the process that runs it. The last report carries the result."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self):
        self._start = _read_cpu_seconds(), time.monotonic()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        if call.when == "teardown":
            cpu_start, start = self._start
            report.cost = [_read_cpu_seconds() - cpu_start, time.monotonic() - start]
        return report


def _read_cpu_seconds():
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


class Reporter:
    """Prints and writes in the process that collects all reports."""

    def __init__(self, config):
        self._config = config
        self._cpu_seconds_by_file = Counter()
        self._seconds_by_file = Counter()
        self._timings = config.getoption("--timings")
        if self._timings:
            self._timings.parent.mkdir(parents=True, exist_ok=True)
            self._timings.write_text("")

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report):
        if report.failed and self._config.getoption("--instafail"):
            terminal = self._config.pluginmanager.getplugin("terminalreporter")
            terminal.write_line("")
            terminal.write_sep("_", f"FAILED {report.nodeid}", red=True)
            terminal.write_line(report.longreprtext)
            terminal.flush()

        if self._timings and hasattr(report, "cost"):
            cpu_seconds, seconds = report.cost
            with self._timings.open("a", encoding="utf-8") as file:
                file.write(f"{cpu_seconds:.2f}\t{seconds:.2f}\t{report.nodeid}\n")

            self._cpu_seconds_by_file[report.fspath] += cpu_seconds
            self._seconds_by_file[report.fspath] += seconds

    def pytest_terminal_summary(self, terminalreporter):
        if not self._seconds_by_file:
            return

        terminalreporter.section("most costly files: seconds, CPU seconds")
        for path, seconds in self._seconds_by_file.most_common(_LISTED_FILES):
            terminalreporter.write_line(f"{seconds:6.0f} {self._cpu_seconds_by_file[path]:6.0f} {path}")
        terminalreporter.write_line(
            f"{self._seconds_by_file.total():6.0f} {self._cpu_seconds_by_file.total():6.0f} all"
        )
