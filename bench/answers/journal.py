"""Store finished work in JSON Lines files, so that a benchmark can resume."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

Record = dict[str, Any]


def read_records(path: Path) -> dict[str, Record]:
    """Return a file's records by `id`. Later records win, and truncated or malformed lines are skipped."""
    records = {}
    for line in path.read_bytes().splitlines() if path.exists() else ():
        with suppress(ValueError, TypeError, KeyError):
            record = json.loads(line)
            records[record["id"]] = record
    return records


class Journal:
    """An append-only file of records."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.records = read_records(path)

    def add(self, identifier: str, **fields: Any) -> None:
        """Append a record on a new line, in case the last line was truncated."""
        self.records[identifier] = {"id": identifier, **fields}
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with self._path.open("a", encoding="utf-8") as file:
            file.write("\n" + json.dumps(self.records[identifier]))
