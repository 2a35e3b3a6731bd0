"""Read the memory and CPU time of processes from /proc. A process that has exited counts as zero."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path


def read_cpu(pid: int) -> float:
    """Return the CPU seconds of a process and its finished children."""
    fields = _read(pid, "stat").rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def read_resident_mib(pid: int) -> int:
    """Return a process's current memory usage."""
    return _read_mib(pid, "VmRSS")


def read_peak_mib(pid: int) -> int:
    """Return a process's highest memory usage since `reset_peak`."""
    return _read_mib(pid, "VmHWM")


def reset_peak(pid: int) -> None:
    """Set a process's peak to its current memory usage."""
    with suppress(FileNotFoundError, ProcessLookupError):
        Path(f"/proc/{pid}/clear_refs").write_text("5", encoding="ascii")


def read_family_mib(pid: int) -> int:
    """Return the current memory usage of a process and its descendants, which would share a container's limit."""
    return read_resident_mib(pid) + sum(_read_mib(member, "RssAnon") for member in _list_descendants(pid))


def _list_descendants(pid: int) -> list[int]:
    try:
        threads = [path.name for path in Path(f"/proc/{pid}/task").iterdir()]
    except OSError:
        return []
    children = [int(child) for thread in threads for child in _read(pid, f"task/{thread}/children").split()]
    # Between fork and exec, a child reports its parent's memory, which would then be counted twice.
    children = [child for child in children if _read(child, "cmdline") != _read(pid, "cmdline")]
    return children + [member for child in children for member in _list_descendants(child)]


def _read_mib(pid: int, field: str) -> int:
    found = re.search(rf"{field}:\s+(\d+)", _read(pid, "status"))
    return int(found[1]) // 1_024 if found else 0


def _read(pid: int, name: str) -> str:
    try:
        return Path(f"/proc/{pid}/{name}").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
