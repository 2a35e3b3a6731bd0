"""Write a run's rows to a tab-separated file as they finish, so that an interrupted run keeps its results."""

from __future__ import annotations

import csv
from collections.abc import Mapping
from typing import TextIO

from bench.team.bounds import Row


def write_row(file: TextIO, row: Row) -> None:
    """Append a row to the table, and print a summary of it."""
    cells = {
        "name": row.name,
        "status": row.status,
        "bytes": row.output_bytes,
        "seconds": round(row.seconds, 1),
        "cpu_seconds": _format_roles({role: round(seconds, 1) for role, seconds in row.cpu_seconds.items()}),
        "peak_mib": _format_roles(row.peak_mib),
        "growth_mib": _format_roles({role: peak - row.start_mib[role] for role, peak in row.peak_mib.items()}),
        "silent_seconds": round(row.silent_seconds, 1),
        "slowest_write_seconds": round(max(row.write_seconds, default=0.0), 1),
        "faults": " ".join("; ".join(row.faults).split()),
    }
    writer = csv.DictWriter(file, list(cells), delimiter="\t", lineterminator="\n")
    if not file.tell():
        writer.writeheader()
    writer.writerow(cells)
    file.flush()
    print(
        f"{row.seconds:6.1f} s {max(row.peak_mib.values()):5} MiB  {row.name}  {cells['faults']}".rstrip(), flush=True
    )


def _format_roles(values: Mapping[str, float]) -> str:
    return " ".join(f"{role}={value}" for role, value in values.items())
