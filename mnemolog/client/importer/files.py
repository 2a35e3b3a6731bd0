"""Find the files of an export in folders and zip archives. Nothing is unpacked to disk."""

from __future__ import annotations

import gzip
import lzma
import re
import zipfile
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path, PurePath, PurePosixPath
from typing import IO, Any, cast

from mnemolog.domain.values.errors import Malformed, Unavailable

MAX_UNPACKED = 4 << 30
"""The maximum size of the text in an archive, in bytes. Images and audio are not read, and do not count."""
TABLES = {".csv", ".tsv"}
MARKDOWN = {".md", ".markdown", ".mdx"}
CONVERT = "convert it to Markdown first, for example with `markitdown FILE -o FILE.md`"
_SUFFIXES = {".json", ".jsonl", ".ndjson", ".zst", *TABLES, *MARKDOWN}
_ASSETS = {
    *(".png", ".jpg", ".jpeg", ".gif", ".svg", ".webp", ".avif", ".heic", ".ico"),
    *(".mp3", ".wav", ".ogg", ".m4a", ".mp4", ".mov", ".webm", ".woff", ".woff2", ".ttf", ".css", ".js"),
}
"""Images, audio and website assets, which are ignored. Any other file may be a document."""
_BLOCK_BYTES = 1 << 20
_DIRECTORY_BYTES = 16 << 20
"""The maximum size of a nested archive's central directory."""
_PORTAL_FOLDER = "User Online Activity"
_PORTAL_CHATS = "Conversations_"
_PORTAL_UPLOADS = re.compile(r"Files_.*-files-\d+")
"""OpenAI's Privacy Portal puts the ChatGPT export and the user's uploads in nested archives."""
_READ_ERRORS = (OSError, EOFError, RuntimeError, UnicodeDecodeError, zipfile.BadZipFile, zlib.error, lzma.LZMAError)
"""zipfile raises RuntimeError for an encrypted member, and for an unsupported compression method."""
_TOO_LARGE = (
    f"the archive unpacks to more than {MAX_UNPACKED >> 30} GiB of text. Unpack it yourself, and import the result"
)


@dataclass(frozen=True, slots=True)
class ExportFile:
    """An input file. `label` is its display name. `named` is false if it was found in a folder or archive."""

    label: str
    path: PurePath
    size: int
    open: Callable[[], IO[bytes]]
    named: bool = False

    @property
    def is_readable(self) -> bool:
        """Whether the file can be imported. Other documents are only counted."""
        return self.named or self.path.suffix.lower() in _SUFFIXES

    def read_blocks(self) -> Iterator[bytes]:
        """Yield the file's bytes, decompressing gzip. Raises Malformed."""
        try:
            with self.open() as file:
                is_gzip = self.label.lower().endswith(".gz")
                stream = gzip.GzipFile(fileobj=file, mode="rb") if is_gzip else file
                while block := stream.read(_BLOCK_BYTES):
                    if is_gzip and stream.tell() > MAX_UNPACKED:
                        raise Malformed(_TOO_LARGE)
                    yield block
        except _READ_ERRORS as error:
            message = f"the file cannot be read: {error}"
            raise Malformed(message) from error


def find_files(path: Path, archives: ExitStack) -> list[ExportFile]:
    """Find the files to import under a path. Raises Malformed or Unavailable.

    Any archives stay open until `archives` is closed.
    """
    try:
        if path.is_dir():
            return _list_folder(path, archives)
        if path.suffix.lower() == ".zip" or (path.is_file() and zipfile.is_zipfile(path)):
            return _list_archive(path, archives)
        return [describe_file(path, named=True)]
    except OSError as error:
        message = f"{error.filename or path} cannot be read: {error.strerror}. Check its path and permissions"
        raise Unavailable(message) from error


def describe_file(path: Path, *, named: bool = False) -> ExportFile:
    """Describe a file on disk. Raises OSError."""
    return ExportFile(str(path), _strip_gz(path), path.stat().st_size, lambda: path.open("rb"), named)


def _list_folder(folder: Path, archives: ExitStack) -> list[ExportFile]:
    paths = [path for path in sorted(folder.rglob("*")) if path.is_file() and not is_hidden(path.relative_to(folder))]
    is_wanted = _select_portal_chats(paths)
    paths = list(filter(is_wanted, paths))

    archived_files = [file for path in paths if path.suffix.lower() == ".zip" for file in _list_archive(path, archives)]
    return _choose_files([describe_file(path) for path in paths if path.suffix.lower() != ".zip"]) + archived_files


def _list_archive(path: Path, archives: ExitStack) -> list[ExportFile]:
    """Return the export files in a zip archive, including those in a Privacy Portal export's nested chat archives.

    Raises Malformed for a damaged archive, an Office document, or files that unpack to more than `MAX_UNPACKED` bytes.
    """
    archive = archives.enter_context(_open_archive(path, str(path)))
    if "[Content_Types].xml" in archive.namelist():
        message = f"{path} is an Office document. Save it as CSV, or {CONVERT}"
        raise Malformed(message)
    if _PORTAL_UPLOADS.match(path.name):
        return []

    files = _list_members(archive, path)

    # zipfile never reads more than a member's declared size.
    unpacked_bytes = sum(file.size for file in files if file.is_readable)
    for member in archive.infolist():
        name = _parse_member_name(member)
        if _is_portal_archive(name) and not is_hidden(name):
            # Only count the bytes gained by decompression. This leaves out images, which barely compress.
            unpacked_bytes += max(member.file_size - member.compress_size, 0)
            if unpacked_bytes <= MAX_UNPACKED:
                inner_files = _list_inner_archive(archive, member, f"{path}/{name}", archives)
                unpacked_bytes += sum(file.size for file in inner_files)
                files += inner_files

    if unpacked_bytes > MAX_UNPACKED:
        message = f"{path}: {_TOO_LARGE}"
        raise Malformed(message)
    return files


def _list_members(archive: zipfile.ZipFile, path: Path) -> list[ExportFile]:
    members = _describe_members(archive, str(path), sorted(archive.infolist(), key=lambda member: member.filename))
    is_wanted = _select_portal_chats([file.path for file in members])
    if path.name.startswith(_PORTAL_CHATS) and "chatgpt" in path.name:
        members = [file for file in members if file.path.name.startswith("conversations")]
    return _choose_files([file for file in members if is_wanted(file.path) and not _is_portal_archive(file.path)])


def _is_portal_archive(path: PurePath) -> bool:
    return path.name.startswith(_PORTAL_CHATS) and path.suffix == ".zip"


def _list_inner_archive(
    outer: zipfile.ZipFile, member: zipfile.ZipInfo, label: str, archives: ExitStack
) -> list[ExportFile]:
    """Return ChatGPT's conversation files in offset order, because seeking backwards restarts decompression.

    Raises Malformed if the archive's files overlap.
    """
    archive = archives.enter_context(_open_archive(lambda: _InnerArchive(outer.open(member)), label))
    members = sorted(archive.infolist(), key=lambda member: member.header_offset)
    if any(first.header_offset + first.compress_size >= second.header_offset for first, second in pairwise(members)):
        message = f"{label} is damaged: its files overlap. Download it again"
        raise Malformed(message)
    return [
        file for file in _describe_members(archive, label, members) if PurePath(file.label).match("conversations*.json")
    ]


class _InnerArchive:
    """Wraps a nested zip archive, and limits the size of each read.

    zipfile reads the central directory in one call, regardless of its declared size.
    """

    def __init__(self, member: IO[bytes]) -> None:
        self._member = member

    def read(self, size: int = -1) -> bytes:
        if size > _DIRECTORY_BYTES:
            message = "too many files"
            raise zipfile.BadZipFile(message)
        return self._member.read(size if size >= 0 else _DIRECTORY_BYTES)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._member, name)


def _open_archive(source: Path | Callable[[], _InnerArchive], label: str) -> zipfile.ZipFile:
    """Open a zip archive. Raises Malformed if it is damaged, and OSError if the file cannot be opened."""
    try:
        return zipfile.ZipFile(source if isinstance(source, Path) else cast("IO[bytes]", source()))
    except (*_READ_ERRORS, ValueError) as error:
        if isinstance(error, OSError) and error.filename:
            raise
        message = f"{label} is not a complete zip archive ({error}). Download it again"
        raise Malformed(message) from error


def _describe_members(archive: zipfile.ZipFile, label: str, members: list[zipfile.ZipInfo]) -> list[ExportFile]:
    files = []
    for member in members:
        name = _parse_member_name(member)
        if not is_hidden(name) and not member.filename.endswith(("/", "\\")):
            files.append(
                ExportFile(f"{label}/{name}", _strip_gz(name), member.file_size, partial(archive.open, member))
            )
    return files


def _parse_member_name(member: zipfile.ZipInfo) -> PurePosixPath:
    return PurePosixPath(member.filename.replace("\\", "/"))


def _select_portal_chats(paths: Sequence[PurePath]) -> Callable[[PurePath], bool]:
    """Return a filter that keeps only the chats in a Privacy Portal export. Other files could be about anyone."""
    roots = {parent.parent for path in paths for parent in path.parents if parent.name == _PORTAL_FOLDER}

    def is_wanted(path: PurePath) -> bool:
        if roots.isdisjoint(path.parents):
            return not any(map(_PORTAL_UPLOADS.match, path.parts))
        is_chats = path.name.startswith("conversations") or path.match(f"{_PORTAL_CHATS}*.zip")
        return is_chats and not any(part.startswith("Files_") for part in path.parts)

    return is_wanted


def _choose_files(files: list[ExportFile]) -> list[ExportFile]:
    paths = {file.path for file in files}
    # ChatGPT's export is recognized by its `chat.html`.
    chatgpt_folders = {path.parent for path in paths if path.name == "chat.html"}

    def is_export(file: ExportFile) -> bool:
        if not chatgpt_folders.isdisjoint(file.path.parents) and not file.path.name.startswith("conversations"):
            return False  # Skip uploaded files, which could be about anyone.
        if file.label.endswith("memories.jsonl.gz") and file.path.with_suffix(".json") in paths:
            return False  # OpenMemory also exports a copy without user ids, so skip it.
        return file.path.suffix.lower() not in _ASSETS

    return list(filter(is_export, files))


def _strip_gz(path: PurePath) -> PurePath:
    return path.with_suffix("") if path.suffix.lower() == ".gz" else path


def is_hidden(path: PurePath) -> bool:
    """Return whether a path in a folder or archive is hidden, and so should be skipped."""
    return any(part.startswith((".", "__MACOSX")) for part in path.parts)
