"""A pytest plugin that collects the tests once, and then runs each request of `trials` in a fork.

Requests and reports are lines of JSON on the socket whose descriptor is in `MUTANTS_SOCKET`.
"""

from __future__ import annotations

import importlib
import json
import os
import signal
import socket
import tempfile
import time
from collections.abc import Generator
from typing import Any

import pytest


def pytest_configure(config: pytest.Config) -> None:
    """Connect to the process that has started pytest."""
    config.pluginmanager.register(_Server(socket.socket(fileno=int(os.environ.pop("MUTANTS_SOCKET")))))


class _Server:
    def __init__(self, connection: socket.socket) -> None:
        connection.set_inheritable(False)
        self._connection = connection
        self._probe: Any = importlib.import_module("mnemolog._probe")
        self._fixtures: dict[tuple[str, str], tuple[set[int], float]] = {}
        """The mutants that each shared fixture has reached, and its duration. Both count for all of its tests."""
        self._reached: set[int] = set()
        self._seconds = 0.0
        self._outcomes: set[str] = set()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        """Serve requests. Each fork returns None, so that pytest runs the chosen tests and cleans up as usual."""
        items = {item.nodeid: item for item in session.items}
        self._send(tests=list(items), reached=sorted(self._take_reached()), errors=session.testsfailed)

        with self._connection.makefile() as requests:
            for request in map(json.loads, requests):
                if not (child := os.fork()):
                    os.setpgid(0, 0)
                    signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job inherits SIG_IGN.
                    self._send(pid=os.getpid())
                    self._take_reached()
                    self._probe.active = request["mutant"]
                    os.environ["MUTANT"] = str(request["mutant"])
                    os.environ["TMPDIR"] = tempfile.tempdir = request["folder"]
                    session.items = [items[test] for test in request["tests"] if test in items]
                    return None
                os.waitpid(child, 0)
                self._send(ended=True)
        return True

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[Any]) -> Generator[None, Any, Any]:
        self._reached |= self._take_reached()
        began = time.monotonic()
        try:
            return (yield)
        finally:
            if fixturedef.scope != "function":
                seconds = time.monotonic() - began
                self._fixtures[fixturedef.baseid, fixturedef.argname] = self._take_reached(), seconds
                self._seconds -= seconds

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._outcomes.add(report.outcome)
        self._seconds += report.duration

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, Any, Any]:
        self._reached, self._seconds, self._outcomes = set(), 0.0, set()
        self._send(began=item.nodeid)
        result = yield

        self._reached |= self._take_reached()
        shared_seconds = 0.0
        for (scope, name), (reached, seconds) in self._fixtures.items():
            if name in getattr(item, "fixturenames", ()) and item.nodeid.startswith(scope):
                self._reached |= reached
                shared_seconds += seconds
        outcome = next(outcome for outcome in ("failed", "skipped", "passed") if outcome in self._outcomes)
        self._send(outcome=outcome, reached=sorted(self._reached), seconds=self._seconds, setup=shared_seconds)
        return result

    def _take_reached(self) -> set[int]:
        flags = self._probe.reached[:]
        self._probe.reached[:] = bytes(len(flags))
        return {number for number, flag in enumerate(flags) if flag}

    def _send(self, **report: object) -> None:
        self._connection.sendall(json.dumps(report).encode() + b"\n")
