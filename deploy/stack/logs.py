"""Follow the worker and gateway logs, so that their warnings appear in the terminal."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

_WARNING = re.compile(rb"\S+ \S+ (?:WARNING|ERROR|CRITICAL) mnemolog\b(?!\.requests)")
"""Matches `2027-01-01 09:30:00,264 WARNING mnemolog.workers…`.

The request log and Kafka's clients are left out, because they also warn during a normal start.
"""


class LogFollower:
    """Reads new lines as they are appended to a folder's log files."""

    def __init__(self, folder: Path) -> None:
        """Skip what earlier runs have logged."""
        self._folder = folder
        self._offsets = {path: path.stat().st_size for path in folder.glob("*.log")}

    def read_warnings(self) -> Iterator[str]:
        """Yield new warnings and errors, each prefixed with its file name."""
        for path in sorted(self._folder.glob("*.log")):
            for line in self._read_new_lines(path):
                if _WARNING.match(line):
                    yield f"{path.name}: {line.decode(errors='replace')}"

    def _read_new_lines(self, path: Path) -> list[bytes]:
        offset = self._offsets.get(path, 0)
        with path.open("rb") as log:
            log.seek(offset)
            complete, newline, _ = log.read().rpartition(b"\n")

        self._offsets[path] = offset + len(complete) + len(newline)
        return (complete + newline).splitlines(keepends=True)
