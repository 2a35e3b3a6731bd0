"""The sides of a comparison: a Python program or the shell, each with the mnemolog of one checkout."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

from bench.events.traces import RESULT
from bench.events.workload import ALL_OF_A_TYPE, COUNT, SHELL_REPLAY, Workload, count_spans

ROOT = Path(__file__).resolve().parents[2]
_MNEMOLOG = (sys.executable, "-m", "mnemolog.runtime.cli")
FIRST_EVENTS, VERIFY = "`events --limit 50`", "`audit verify`"


class Side(Protocol):
    """One of the compared systems, which runs tasks by name."""

    @property
    def tasks(self) -> Collection[str]:
        """The tasks that this side can run."""
        ...

    def run(self, task: str) -> tuple[float, Counter[str]]:
        """Return a task's CPU time in ms, and its answer."""
        ...


class Program:
    """Runs tasks in a `bench.events.tasks` process, which is stopped when `exits` closes.

    Without a checkout, the process uses the `eventsourcing` package instead of mnemolog.
    """

    def __init__(
        self,
        exits: ExitStack,
        workload: Workload,
        checkout: Path | None,
        place: Sequence[str | Path],
        *,
        pids: Sequence[int] = (),
        python: str | Path = sys.executable,
    ) -> None:
        command = [python, "-m", "bench.events.tasks", checkout or "", workload.folder, json.dumps(pids), *place]
        pipe, environment = subprocess.PIPE, make_environment(ROOT)
        process = subprocess.Popen(command, cwd=ROOT, env=environment, stdin=pipe, stdout=pipe, text=True)  # noqa: S603 -- our own
        exits.enter_context(process)
        assert process.stdin is not None
        assert process.stdout is not None
        self._input, self._output = process.stdin, process.stdout
        self.tasks: list[str] = json.loads(self._output.readline())

    def run(self, task: str) -> tuple[float, Counter[str]]:
        """Return a task's CPU time in ms, and its answer."""
        print(task, file=self._input, flush=True)
        spent, answer = json.loads(self._output.readline())
        return spent, Counter(answer)


class Shell:
    """Commands on a data folder. Their time includes starting Python and opening the folder."""

    def __init__(self, workload: Workload, checkout: Path, folder: Path) -> None:
        self._environment = make_environment(checkout, {"data": folder})
        name, scan = next(iter(workload.scans.items()))
        self.tasks = {
            FIRST_EVENTS: ["events", "--limit", "50", "--json"],
            name: ["events", "--where", json.dumps(scan.where), "--json"],
            ALL_OF_A_TYPE: ["events", "--type", RESULT, "--json"],
            SHELL_REPLAY: ["audit", "replay", "--user", workload.replayed_users[0], "--json"],
            VERIFY: ["audit", "verify"],
        }
        if checkout == ROOT:
            self.tasks[COUNT] = ["events", "--count-by", "type", "--json"]

    def run(self, task: str) -> tuple[float, Counter[str]]:
        """Return a task's CPU time in ms, and its answer."""
        before = os.times()
        output = run_command(self._environment, *self.tasks[task])
        after = os.times()
        spent = after.children_user + after.children_system - before.children_user - before.children_system
        lines = [] if task == VERIFY else list(map(json.loads, output.splitlines()))
        if task == COUNT:
            return spent * 1e3, Counter({line["type"]: line["count"] for line in lines})
        return spent * 1e3, count_spans(line["body"] for line in lines if line.get("kind", "event") == "event")


def make_environment(checkout: Path, settings: Mapping[str, object] | None = None) -> dict[str, str]:
    """Return the environment for a checkout's processes.

    Bytecode caching is enabled, so that they start as fast as an installed package.
    """
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("MNEMOLOG_")}
    inherited.pop("PYTHONDONTWRITEBYTECODE", None)
    own = {f"MNEMOLOG_{name.upper()}": str(value) for name, value in {"model": "hashing", **(settings or {})}.items()}
    # Enable Python's safe path, or `python -m` would import the mnemolog in the current folder.
    return inherited | own | {"PYTHONPATH": str(checkout), "PYTHONSAFEPATH": "1"}


def run_command(environment: Mapping[str, str], *arguments: str) -> bytes:
    """Run a mnemolog command, and return its output."""
    done = subprocess.run([*_MNEMOLOG, *arguments], env=environment, capture_output=True, check=False)  # noqa: S603 -- our own
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout
