"""Put commands into a closed folder, and inspect its contents."""

from __future__ import annotations

from pathlib import Path

from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.streams import kind_of
from tests.support.command_line import Run, facts
from tests.support.files import find_files


def decided(run: Run) -> None:
    """Decide all pending commands in the folder."""
    assert run("clients", "create", "--tenant", "other").code == 0


def of(data: Path, kind: str) -> list[FactRecord]:
    """Return the first fact of each stream of a kind, or of each individual message."""
    found: dict[tuple[str, str], FactRecord] = {}
    for record in facts(data):
        if record.value is not None and record.headers.get("stream") and kind_of(record.headers["stream"]) == kind:
            found.setdefault(
                (record.headers["stream"], record.headers["ce_subject"] if kind == "group" else ""), record
            )
    return list(found.values())


def ids(data: Path, kind: str) -> list[str]:
    """Return the ids of all items of a kind."""
    return [record.headers["ce_subject"].rpartition("/")[2] for record in of(data, kind)]


def files_with(folder: Path, text: str) -> list[str]:
    """Return the files under a folder that contain a text."""
    return sorted(find_files(folder, text.encode()))
