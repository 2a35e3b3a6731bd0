"""Run the workload through one scenario, judge it, and keep the evidence."""

import json
import os
import re
import time
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import asdict
from typing import get_args

from tests.support.lab.checker import find_violations
from tests.support.lab.history import Kind
from tests.support.lab.hosts import APPS
from tests.support.lab.pauses import measure_pauses
from tests.support.lab.results import Result
from tests.support.lab.shell import LabError, say, wait_for
from tests.support.lab.workload import Workload

_WARM_UP_SECONDS = 40
"""The fault begins once each kind of operation has succeeded, because some faults stop all of them."""
_AFTERMATH_SECONDS = 8
"""The end of a fault can itself interrupt the service, so only successes after this time count as recovery."""
_RECOVERY_SECONDS = 150
_CONFLICT = 409
_VARYING = re.compile(r"\d{4}-\d\d-\d\d[ T][\d:,.]+|[0-9a-f-]{36}|(?<![a-z\d])(?![25]0\d\b)\d+(\.\d+)*")
"""Times, ids and numbers other than HTTP statuses. Messages that differ only in these are counted together."""


def run_trial(lab, scenario, folder, seconds, patience):
    """Return the result of a fault that lasts `seconds`, and save its history and symptoms in `folder`.

    A pause longer than `patience` seconds is a problem. Raises LabError.
    """
    log_starts = {host: len(lab.processes.read_log(host)) for host in APPS}
    workload = Workload(lab)
    workload.start()
    with suppress(LabError):  # A kind that never succeeds is reported below.
        wait_for("the warm-up", lambda: not _list_unproven_kinds(workload.operations.history), _WARM_UP_SECONDS)

    healed = _suffer(lab, workload, scenario, seconds)
    with suppress(LabError):  # A lane that does not recover shows up as a pause.
        wait_for("recovery", lambda: workload.has_succeeded_since(healed + _AFTERMATH_SECONDS), _RECOVERY_SECONDS)
    ended = time.monotonic()
    exits = [f"{host} has exited" for host in APPS if not lab.processes.is_running(host)]
    workload.stop()

    history = workload.operations.history
    errors = [error for operation in history for error in operation.errors if error.code != _CONFLICT]
    health = [probe for probe in workload.health if workload.fault_began < probe.at < healed]
    logs = [f"{host} {line}" for host in APPS for line in lab.processes.read_log(host)[log_starts[host] :].splitlines()]
    (folder / "symptoms.txt").write_text(_describe_symptoms(errors, health, logs))
    times = {"began": workload.fault_began, "healed": healed, "ended": ended}
    (folder / "history.json").write_text(json.dumps({**times, "history": list(map(asdict, history))}))

    lab.settle()
    final = workload.operations.read_final_state()
    (folder / "final.json").write_text(json.dumps(asdict(final), default=sorted))

    pauses = measure_pauses(history, **times)
    problems = _describe_violations(find_violations(history, final))
    problems += [f"no `{kind}` operation succeeded, so none was checked" for kind in _list_unproven_kinds(history)]
    problems += [*exits, *workload.problems, *_describe_long_pauses(pauses, scenario, patience)]
    return Result(
        scenario.name,
        problems,
        seconds,
        pauses,
        errors=sorted({str(error.code or "no response") for error in errors}),
        unready=sorted({probe.host for probe in health if probe.status != 200}),
        operations=len(history),
        load_average=os.getloadavg()[0],
    )


def _suffer(lab, workload, scenario, seconds):
    """Cause the fault, let it last, and return the time at which it ended."""
    workload.begin_fault()
    with scenario.fault.inject(lab, workload) as affected:
        say(f"{scenario.name}: {scenario.description} ({affected})")
        deadline = time.monotonic() + seconds
        if scenario.disruption:
            scenario.disruption.perform(lab.processes, seconds)
        time.sleep(max(0, deadline - time.monotonic()))
    lab.network.heal()

    # A process may refuse to start while its servers are unreachable. Its supervisor would try again.
    if scenario.disruption and not lab.processes.is_running(scenario.disruption.host):
        lab.processes.restart(scenario.disruption.host)
    return time.monotonic()


def _describe_violations(violations):
    texts = defaultdict(list)
    for violation in violations:
        texts[violation.guarantee].append(violation.text)
    return [f"guarantee {number} was broken {len(found)} times: {found[-1]}" for number, found in sorted(texts.items())]


def _list_unproven_kinds(history):
    return sorted(set(get_args(Kind)) - {operation.kind for operation in history if operation.result == "ok"})


def _describe_long_pauses(pauses, scenario, patience):
    for activity, pause in pauses.items():
        if scenario.is_survivable and pause.seconds > patience:
            yield f"{activity} paused for {pause.seconds:.0f} s"
        elif pause.overrun > patience:
            yield f"{activity} resumed only {pause.overrun:.0f} s after the fault"


def _describe_symptoms(errors, health, logs):
    """List what clients and operators saw, with the most frequent messages first."""
    sections = {
        "Errors of clients": [f"{error.code} {error.text}" for error in errors],
        "Health during the fault": [f"{probe.host} {probe.status} {json.dumps(probe.body)}" for probe in health],
        "Warnings in the logs": [line for line in logs if re.search("warning|error|critical", line, re.IGNORECASE)],
    }
    lines = []
    for title, messages in sections.items():
        counts = Counter(_VARYING.sub("N", message) for message in messages)
        lines += [title, *(f"{count:6} x {message[:300]}" for message, count in counts.most_common(40)), ""]
    return "\n".join(lines)
