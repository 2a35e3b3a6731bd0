"""The measurements of a step, and the bounds that they must stay within."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cache

import yaml

from bench.team.data import DATA_MIB
from bench.team.deployment import ROOT, SERVER

COMMAND = "command"
"""The role of a measured command's process."""

_STREAM_FIXED_MIB = 48
_OTHER_FIXED_MIB = 128
_SILENT_CPU_SECONDS = 5.0
_WRITE_SECONDS = 5.0  # the timeout of the gateway's liveness probe


@dataclass
class Row:
    """The measurements of one step. Dictionaries are keyed by role."""

    name: str
    streams: bool = False
    status: int | None = None
    output_bytes: int = 0
    seconds: float = 0.0
    silent_seconds: float = 0.0
    cpu_seconds: dict[str, float] = field(default_factory=dict)
    start_mib: dict[str, int] = field(default_factory=dict)
    peak_mib: dict[str, int] = field(default_factory=dict)
    write_seconds: list[float] = field(default_factory=list)
    """The duration of each write that other users made during the step."""
    failed_writes: int = 0
    faults: list[str] = field(default_factory=list)


@cache
def read_limit_mib(role: str) -> int:
    """Return a role's memory limit in the Kubernetes manifests.

    Commands get the gateway's limit, because operators run them in its container. So does a data folder's server.
    """
    manifest = ROOT / "deploy/kubernetes/base" / f"{SERVER if role == COMMAND else role}.yaml"
    documents = yaml.safe_load_all(manifest.read_text(encoding="utf-8"))
    workload = next(document for document in documents if "template" in document.get("spec", {}))
    limit = workload["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"]
    return int(limit[:-2]) * {"Mi": 1, "Gi": 1_024}[limit[-2:]]


def judge_memory(row: Row, scale: float) -> list[str]:
    """Return a fault for each process that exceeded its limit, or grew too much during the step.

    A small run could never reach the limits, so the growth has a bound that shrinks with the data. Its fixed part
    covers lazy imports, buffers and full pages, which are the same at every scale.
    """
    faults = []
    for role, peak in row.peak_mib.items():
        limit, growth = read_limit_mib(role), peak - row.start_mib[role]
        if row.streams and role in {SERVER, COMMAND}:
            allowed = _STREAM_FIXED_MIB + round(DATA_MIB * scale)
        else:
            allowed = _OTHER_FIXED_MIB + round((limit - _OTHER_FIXED_MIB) * scale)

        if peak > limit:
            faults.append(f"the {role} used {peak} MiB, but its limit is {limit}")
        elif growth > allowed:
            faults.append(f"the {role} grew by {growth} MiB, but may grow by {allowed}")
    return faults


def judge_times(row: Row) -> list[str]:
    """Return a fault if the step delayed other users, or if a command worked for long without output.

    Durations are multiplied by the share of a core that the processes got, to allow for other load on the machine.
    """
    faults = []
    share_of_core = min(1.0, sum(row.cpu_seconds.values()) / row.seconds)
    if row.failed_writes:
        faults.append(f"{row.failed_writes} of {len(row.write_seconds)} writes of other users failed")
    elif (slowest := max(row.write_seconds, default=0.0)) * share_of_core > _WRITE_SECONDS:
        faults.append(f"another user's write took {slowest:.0f} s")
    if row.silent_seconds * share_of_core > _SILENT_CPU_SECONDS:
        faults.append(f"the command showed no progress for {row.silent_seconds:.0f} s")
    return faults
