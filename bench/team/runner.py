"""Run one step at a time, and measure all processes while it runs."""

from __future__ import annotations

import json
import shlex
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import assert_never
from urllib.parse import urlencode

import httpx

from bench.team.bounds import COMMAND, Row, judge_memory, judge_times
from bench.team.data import TENANT
from bench.team.deployment import ROOT, SERVER, TIMEOUT_SECONDS, Deployment
from bench.team.processes import read_cpu, read_peak_mib, read_resident_mib, reset_peak
from bench.team.steps import Action, Command, Context, Request, Step, WrongResult, format_now
from bench.team.terminal import Execution, run_on_terminal

_ERROR_LENGTH = 300
_OTHER_USERS = 8


class Runner:
    """Runs steps on a started deployment. With `timed`, other users write meanwhile, and delays count as faults."""

    def __init__(self, deployment: Deployment, context: Context, *, timed: bool) -> None:
        self._deployment, self._context, self._timed = deployment, context, timed
        # A command's growth is measured from the peak of a command that opens the deployment, but finds no data.
        self._command_start_mib = self._execute(Command(f"audit show --tenant {TENANT} --user nobody")).peak_mib

    def run(self, step: Step) -> Row | None:
        """Run a step and return its row, or None if the step only prepares others."""
        match step:
            case Request():
                label = step.label or urlencode(step.query, safe="$:/")
                with self._measure(Row(f"{step.route} {label}".strip(), step.streams)) as row:
                    self._send(step, row)
            case Command():
                name = " ".join(filter(None, (step.module, step.line, "> FILE" if step.redirect else "", step.label)))
                with self._measure(Row(name, step.streams), other_users_write=step.other_users_write) as row:
                    self._run_command(step, row)
            case Action(title=""):
                step.run(self._deployment, self._context)
                return None
            case Action():
                with self._measure(Row(step.title)) as row:
                    step.run(self._deployment, self._context)
            case _:
                assert_never(step)
        return row

    @contextmanager
    def _measure(self, row: Row, *, other_users_write: bool = True) -> Iterator[Row]:
        pids = {role: process.pid for role, process in self._deployment.processes.items()}
        for role, pid in pids.items():
            reset_peak(pid)
            row.start_mib[role] = read_resident_mib(pid)
        cpu_before = {role: read_cpu(pid) for role, pid in pids.items()}

        with self._write_as_other_users(row) if self._timed and other_users_write else nullcontext():
            started = time.monotonic()
            try:
                yield row
            except (httpx.HTTPError, WrongResult) as error:
                row.faults.append(repr(error)[:_ERROR_LENGTH])
            row.seconds = time.monotonic() - started

        for role, pid in pids.items():
            row.cpu_seconds[role] = read_cpu(pid) - cpu_before[role]
            row.peak_mib[role] = read_peak_mib(pid)
        row.faults += [f"the {role} has exited" for role in self._deployment.list_exited()]
        memory_faults = judge_memory(row, self._context.scale)
        row.faults += memory_faults + (judge_times(row) if self._timed else [])
        # Python keeps freed memory, so a server that has grown too much would hide the growth in later steps.
        if any(SERVER in fault for fault in memory_faults):
            self._deployment.restart_server()

    @contextmanager
    def _write_as_other_users(self, row: Row) -> Iterator[None]:
        finished = threading.Event()

        def write() -> None:
            while not finished.wait(1.0 if row.write_seconds else 0.2):
                user = f"neighbour-{len(row.write_seconds) % _OTHER_USERS}"
                memory = {"user": user, "key": "seen", "text": format_now()}
                started = time.monotonic()
                try:
                    self._deployment.http.post("/memories", json=memory).raise_for_status()
                except httpx.HTTPError:
                    row.failed_writes += 1
                row.write_seconds.append(time.monotonic() - started)

        thread = threading.Thread(target=write, daemon=True)
        thread.start()
        try:
            yield
        finally:
            finished.set()
        thread.join()

    def _send(self, step: Request, row: Row) -> None:
        method, path = step.route.split()
        http = self._deployment.http
        headers = {"mnemolog-name": step.ids["user"]} if "{user}" in path else {}
        url = path.format_map(step.ids)
        request = http.build_request(method, url, params=step.query, json=step.body, headers=headers)
        request.headers.update(step.headers)
        if not request.headers["Authorization"]:
            del request.headers["Authorization"]

        response = http.send(request, stream=step.streams)
        row.status = response.status_code
        if not response.is_success and row.status not in step.other_statuses:
            row.faults.append(f"status {row.status}: {response.read()[:_ERROR_LENGTH].decode(errors='replace')}")
        elif step.read:
            step.read(json.loads(response.read()))
        row.output_bytes = sum(map(len, response.iter_bytes()))
        if not step.streams and row.output_bytes > step.max_bytes:
            row.faults.append(f"the response has {row.output_bytes} bytes, but may have {step.max_bytes}")

    def _run_command(self, step: Command, row: Row) -> None:
        execution = self._execute(step)
        row.status, row.output_bytes = execution.exit_code, execution.output_bytes
        row.cpu_seconds[COMMAND] = execution.cpu_seconds
        row.start_mib[COMMAND], row.peak_mib[COMMAND] = self._command_start_mib, execution.peak_mib
        if not step.module:
            row.silent_seconds = execution.silent_seconds
        if execution.exit_code not in step.exit_codes:
            row.faults.append(f"exit code {execution.exit_code}: {execution.screen[-_ERROR_LENGTH:]}")

    def _execute(self, step: Command) -> Execution:
        context, deployment = self._context, self._deployment
        values = {
            "MEMORY": context.memory,
            "MESSAGE": context.message,
            "SESSION": context.session,
            "START": context.started,
            "TIME": context.first_third_loaded,
            "SERVER": deployment.settings.get("KAFKA", deployment.url),
        }
        arguments = [values.get(word, word) for word in shlex.split(step.line)]
        program, environment = deployment.program, deployment.make_environment(step.settings)
        if step.module:
            program, environment = [sys.executable, "-m", step.module], environment | {"PYTHONPATH": str(ROOT)}
        command = [*program, *arguments]
        return run_on_terminal(command, environment, deployment.folder, redirect=step.redirect, timeout=TIMEOUT_SECONDS)
