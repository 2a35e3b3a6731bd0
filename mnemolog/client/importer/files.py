"""Find the files of an export in folders and zip archives. Nothing is unpacked to disk."""

from __future__ import annotations

import gzip
import lzma
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePath, PurePosixPath
from typing import IO

from mnemolog.domain.values.errors import Malformed, Unavailable

MAX_UNPACKED = 4 << 30
"""Bytes of text in an archive. Pictures and sound are not read, and do not count."""
TABLES = {".csv", ".tsv"}
NOTES = {".md", ".markdown"}
_SUFFIXES = {".json", ".jsonl", ".ndjson", *TABLES, *NOTES}
_BLOCK = 1 << 20
_TOO_LARGE = f"it unpacks to more than {MAX_UNPACKED >> 30} GiB of text; unpack it yourself, and import the result"


@dataclass(frozen=True, slots=True)
class ExportFile:
    """A file. `label` names it in messages. `named` is false if it was found in a folder or an archive."""

    label: str
    path: PurePath
    size: int
    open: Callable[[], IO[bytes]]
    named: bool = False

    def read_blocks(self) -> Iterator[bytes]:
        """Yield its bytes, unpacked if they are gzip. Raises Malformed."""
        try:
            with self.open() as file:
                packed = self.label.lower().endswith(".gz")
                stream = gzip.GzipFile(fileobj=file, mode="rb") if packed else file
                while block := stream.read(_BLOCK):
                    if packed and stream.tell() > MAX_UNPACKED:
                        raise Malformed(_TOO_LARGE)
                    yield block
        # RuntimeError is zipfile's word for a password, and for a compression that it does not know.
        except (OSError, EOFError, RuntimeError, zipfile.BadZipFile, zlib.error, lzma.LZMAError) as error:
            message = f"it cannot be read: {error}"
            raise Malformed(message) from error


def find_files(path: Path, archives: ExitStack) -> list[ExportFile]:
    """Return the files in or below a path; `archives` keeps them open. Raises Malformed, Unavailable."""
    try:
        if path.is_dir():
            return _list_folder(path, archives)
        if path.suffix.lower() == ".zip" or (path.is_file() and zipfile.is_zipfile(path)):
            return _list_archive(path, archives)
        return [_describe_file(path, named=True)]
    except OSError as error:
        message = f"{error.filename or path} cannot be read: {error.strerror}"
        raise Unavailable(message) from error


def _describe_file(path: Path, *, named: bool = False) -> ExportFile:
    return ExportFile(str(path), _strip_gz(path), path.stat().st_size, lambda: path.open("rb"), named)


def _list_folder(folder: Path, archives: ExitStack) -> list[ExportFile]:
    paths = [path for path in sorted(folder.rglob("*")) if path.is_file() and not _is_hidden(path.relative_to(folder))]
    packed = [file for path in paths if path.suffix.lower() == ".zip" for file in _list_archive(path, archives)]
    return _choose_files([_describe_file(path) for path in paths]) + packed


def _list_archive(path: Path, archives: ExitStack) -> list[ExportFile]:
    try:
        archive = archives.enter_context(zipfile.ZipFile(path))
    except (zipfile.BadZipFile, RuntimeError, ValueError) as error:
        message = f"{path} is no complete zip archive ({error}); download it again"
        raise Malformed(message) from error
    if "[Content_Types].xml" in archive.namelist():
        message = f"{path} is an Office document; save it as CSV or Markdown"
        raise Malformed(message)
    files = _choose_files(
        [
            ExportFile(f"{path}/{name}", _strip_gz(name), member.file_size, partial(archive.open, member.filename))
            for member in sorted(archive.infolist(), key=lambda member: member.filename)
            if not _is_hidden(name := PurePosixPath(member.filename.replace("\\", "/")))
        ]
    )
    if sum(file.size for file in files) > MAX_UNPACKED:  # zipfile never reads more than a member declares
        message = f"{path}: {_TOO_LARGE}"
        raise Malformed(message)
    return files


def _choose_files(files: list[ExportFile]) -> list[ExportFile]:
    """Keep the files that can be exports."""
    paths = {file.path for file in files}
    chatgpt = {path.parent for path in paths if path.name == "chat.html"}

    def is_export(file: ExportFile) -> bool:
        if not chatgpt.isdisjoint(file.path.parents) and not file.path.name.startswith("conversations"):
            return False  # an upload: it may be any table or note, and about anybody
        if file.label.endswith("memories.jsonl.gz") and file.path.with_suffix(".json") in paths:
            return False  # OpenMemory's second copy, which does not say whose it is
        return file.path.suffix.lower() in _SUFFIXES

    return list(filter(is_export, files))


def _strip_gz(path: PurePath) -> PurePath:
    return path.with_suffix("") if path.suffix.lower() == ".gz" else path


def _is_hidden(path: PurePath) -> bool:
    return any(part.startswith((".", "__MACOSX")) for part in path.parts)
