"""Find the project of a coding agent's transcript or memory file, so that it does not leak into other projects.

Transcripts record their working folder. Claude Code's memory files do not, but are stored in `projects/NAME/memory`,
where NAME is the project path with non-alphanumeric characters replaced by dashes.
"""

from __future__ import annotations

import json
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path, PurePath, PureWindowsPath

from mnemolog.client.importer.fields import Fields, as_dict, find_name
from mnemolog.client.importer.files import MARKDOWN, ExportFile, describe_file
from mnemolog.client.importer.items import Project
from mnemolog.domain.values.errors import Malformed
from mnemolog.inputs import text_files
from mnemolog.settings.projects import find_switched_off, find_work_tree, name_agent, name_project

_FOLDER_NAME = re.compile(r"(?:[A-Za-z]-)?-[A-Za-z0-9-]+")
"""Matches a folder name such as `-home-ann-shop` (for `/home/ann/shop`), or `C--shop` on Windows."""
_MEMORY_FOLDER = "memory"
_FIRST_LINES = 50  # how many lines to search for the working folder


def find_transcript_project(rows: Iterable[Fields]) -> Project | None:
    """Return the project in which a session started, if the transcript records it."""
    folder = _find_working_folder(rows)
    return _describe_project(folder) if folder else None


class ClaudeFolders:
    """Recognizes the files of an export that are in one of Claude Code's project folders."""

    def __init__(self, files: Sequence[ExportFile]) -> None:
        self._transcripts: defaultdict[PurePath, list[ExportFile]] = defaultdict(list)
        self._projects: dict[PurePath, Project] = {}
        for file in files:
            if file.path.suffix == ".jsonl" and (folder := _find_claude_folder(file)) == _locate(file).parent:
                self._transcripts[folder].append(file)

    def is_working_file(self, file: ExportFile) -> bool:
        """Return whether a file is internal to Claude Code, such as a tool's output."""
        if file.named or file.path.suffix == ".jsonl" or (folder := _find_claude_folder(file)) is None:
            return False
        return file.path.suffix.lower() not in MARKDOWN or not _locate(file).is_relative_to(folder / _MEMORY_FOLDER)

    def find_project(self, file: ExportFile) -> Project | None:
        """Return the project of a Claude Code memory file, or None for other files."""
        if (folder := _find_claude_folder(file)) is None:
            return None
        if folder not in self._projects:
            self._projects[folder] = self._identify(folder)
        return self._projects[folder]

    def _identify(self, folder: Path) -> Project:
        """Identify the project of a Claude Code folder. The name is ambiguous, as a dash can replace any symbol.

        In order, we try a transcript's working folder that matches the name, a unique match on disk, any transcript's
        working folder, and finally a guess from the name.
        """
        transcripts = self._transcripts[folder] or map(describe_file, filter(Path.is_file, folder.glob("*.jsonl")))
        working_folders = list(dict.fromkeys(filter(None, map(_read_working_folder, transcripts))))

        # Transcripts alone aren't reliable: they can be moved between projects, and Claude Code deletes old ones.
        matching = (path for path in working_folders if _flatten(path) == folder.name)
        on_disk = list(islice(_find_on_disk(Path(folder.anchor), folder.name), 2))
        if path := next(chain(matching, on_disk if len(on_disk) == 1 else [], working_folders), None):
            return _describe_project(path)
        return Project(name_agent(PurePath(folder.name.lstrip("-"))), is_guessed=True)


def _describe_project(folder: str) -> Project:
    with suppress(OSError, ValueError):
        if Path(folder).is_absolute():
            path = Path(folder)
            # If the work tree was deleted, we can only find its repository if the work tree was nested inside it.
            is_gone = not find_work_tree(path).exists()
            return Project(name_project(path), is_off=find_switched_off(path) is not None, is_guessed=is_gone)
    # A path from another operating system must not be resolved against the working directory.
    return Project(name_agent(PureWindowsPath(folder.encode(errors="replace").decode())), is_guessed=True)


def _find_working_folder(rows: Iterable[Fields]) -> str:
    """Return the first `cwd` in a transcript, or "". Codex stores it under `payload`."""
    return next(filter(None, (find_name(as_dict(row.get("payload")) or row, "cwd") for row in rows)), "")


def _read_working_folder(transcript: ExportFile) -> str:
    with suppress(Malformed):  # The error is reported when the file itself is imported.
        for line in islice(text_files.lines(transcript.read_blocks()), _FIRST_LINES):
            with suppress(ValueError, RecursionError):
                if folder := _find_working_folder([as_dict(json.loads(line))]):
                    return folder
    return ""


def _locate(file: ExportFile) -> Path:
    return Path(os.path.abspath(file.label))  # noqa: PTH100 -- don't resolve symlinks


def _find_claude_folder(file: ExportFile) -> Path | None:
    """Return the Claude Code project folder that contains a file.

    A copied folder can be anywhere, so it is recognized by its memory subfolder.
    """
    path = _locate(file)
    for child, folder in zip((path, *path.parents), path.parents, strict=False):
        if _FOLDER_NAME.fullmatch(folder.name) and (folder.parent.name == "projects" or child.name == _MEMORY_FOLDER):
            return folder
    return None


def _flatten(path: str) -> str:
    return re.sub("[^A-Za-z0-9]", "-", path)


def _find_on_disk(folder: Path, name: str) -> Iterator[str]:
    with suppress(OSError):
        for child in folder.iterdir():
            flat_path = _flatten(str(child))
            if flat_path == name and child.is_dir():
                yield str(child)
            elif name.startswith(f"{flat_path}-"):
                yield from _find_on_disk(child, name)
