"""Keep finished work in files of JSON lines, so that a measure resumes after a break."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

Record = dict[str, Any]


def read_records(path: Path) -> dict[str, Record]:
    """Return the records of a file by their `id`. A later one wins, and a torn or malformed line is skipped."""
    records = {}
    for line in path.read_bytes().splitlines() if path.exists() else ():
        with suppress(ValueError, TypeError, KeyError):
            record = json.loads(line)
            records[record["id"]] = record
    return records


class Journal:
    """A file of records to which this program appends."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.records = read_records(path)

    def add(self, identifier: str, **fields: Any) -> None:
        """Store a record. It begins a new line, in case the last one is torn."""
        self.records[identifier] = {"id": identifier, **fields}
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with self._path.open("a", encoding="utf-8") as file:
            file.write("\n" + json.dumps(self.records[identifier]))
