"""Find the project of a coding agent's transcript or memory file, so that no other project is given it.

A transcript names its working folder. Claude Code's memory files do not, but lie in `projects/NAME/memory`, where
the name is the project's path with a dash for each character that is no letter or digit.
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
from mnemolog.domain.text import text_files
from mnemolog.domain.values.errors import Malformed
from mnemolog.settings.projects import find_switched_off, find_work_tree, name_agent, name_project

_FOLDER_NAME = re.compile(r"(?:[A-Za-z]-)?-[A-Za-z0-9-]+")
"""`-home-ann-shop` for `/home/ann/shop`, or `C--shop` on Windows."""
_MEMORY_FOLDER = "memory"
_FIRST_LINES = 50  # how far a transcript is searched for its working folder


def find_transcript_project(rows: Iterable[Fields]) -> Project | None:
    """Return the project in which a transcript has begun, if it says so."""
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
        """Tell whether a file is one that Claude Code keeps for its own use, such as a tool's output."""
        if file.named or file.path.suffix == ".jsonl" or (folder := _find_claude_folder(file)) is None:
            return False
        return file.path.suffix.lower() not in MARKDOWN or not _locate(file).is_relative_to(folder / _MEMORY_FOLDER)

    def find_project(self, file: ExportFile) -> Project | None:
        """Return the project of a memory file, if it is one of Claude Code."""
        if (folder := _find_claude_folder(file)) is None:
            return None
        if folder not in self._projects:
            self._projects[folder] = self._identify(folder)
        return self._projects[folder]

    def _identify(self, folder: Path) -> Project:
        """Return the project of one of Claude Code's folders. Its name is ambiguous, since a dash may be any sign.

        The first of these counts: a transcript's working folder that gives this name, the only folder on disk that
        gives it, any transcript's working folder, and a guess from the name itself.
        """
        transcripts = self._transcripts[folder] or map(describe_file, filter(Path.is_file, folder.glob("*.jsonl")))
        working_folders = list(dict.fromkeys(filter(None, map(_read_working_folder, transcripts))))

        # A transcript may have been moved here from another project. Claude Code also deletes old ones.
        matching = (path for path in working_folders if _flatten(path) == folder.name)
        on_disk = list(islice(_find_on_disk(Path(folder.anchor), folder.name), 2))
        if path := next(chain(matching, on_disk if len(on_disk) == 1 else [], working_folders), None):
            return _describe_project(path)
        return Project(name_agent(PurePath(folder.name.lstrip("-"))), is_guessed=True)


def _describe_project(folder: str) -> Project:
    with suppress(OSError, ValueError):
        if Path(folder).is_absolute():
            path = Path(folder)
            # A deleted work tree no longer shows its repository, unless it lay within it.
            is_gone = not find_work_tree(path).exists()
            return Project(name_project(path), is_off=find_switched_off(path) is not None, is_guessed=is_gone)
    # A path from another operating system must not be resolved against the working directory.
    return Project(name_agent(PureWindowsPath(folder.encode(errors="replace").decode())), is_guessed=True)


def _find_working_folder(rows: Iterable[Fields]) -> str:
    """Return the first `cwd` in a transcript's lines, or "". Codex has it under `payload`."""
    return next(filter(None, (find_name(as_dict(row.get("payload")) or row, "cwd") for row in rows)), "")


def _read_working_folder(transcript: ExportFile) -> str:
    with suppress(Malformed):  # The error is reported when the file itself is imported.
        for line in islice(text_files.lines(transcript.read_blocks()), _FIRST_LINES):
            with suppress(ValueError, RecursionError):
                if folder := _find_working_folder([as_dict(json.loads(line))]):
                    return folder
    return ""


def _locate(file: ExportFile) -> Path:
    return Path(os.path.abspath(file.label))  # noqa: PTH100 -- a link in the folder still belongs to it


def _find_claude_folder(file: ExportFile) -> Path | None:
    """Return the Claude Code project folder that contains a file.

    A copy may be anywhere, and is recognized by its memory folder.
    """
    path = _locate(file)
    for child, folder in zip((path, *path.parents), path.parents, strict=False):
        if _FOLDER_NAME.fullmatch(folder.name) and (folder.parent.name == "projects" or child.name == _MEMORY_FOLDER):
            return folder
    return None


def _flatten(path: str) -> str:
    """Return the name of Claude Code's folder for a project's path."""
    return re.sub("[^A-Za-z0-9]", "-", path)


def _find_on_disk(folder: Path, name: str) -> Iterator[str]:
    """Yield the folders below `folder` whose flattened path equals `name`."""
    with suppress(OSError):
        for child in folder.iterdir():
            flat_path = _flatten(str(child))
            if flat_path == name and child.is_dir():
                yield str(child)
            elif name.startswith(f"{flat_path}-"):
                yield from _find_on_disk(child, name)
