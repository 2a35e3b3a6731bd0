"""Search the raw bytes of a data folder, even while its server is running, without using mnemolog's code."""

import errno
import os
import stat
from pathlib import Path


def read_files(folder):
    """Yield each file's path and bytes.

    If a file vanishes meanwhile, a compaction may have moved its bytes. So the new and changed files are read, too.
    """
    assert folder.is_dir(), folder
    read_versions = set()
    is_complete = False
    while not is_complete:
        is_complete = True
        for path in _list_files(folder):
            try:
                status = path.stat()
                version = (path, status.st_size, status.st_mtime_ns)
                if stat.S_ISREG(status.st_mode) and version not in read_versions:  # not a socket
                    yield path, _read_without_holes(path)
                    read_versions.add(version)
            except FileNotFoundError:
                if not path.is_symlink():  # Skip dangling symlinks, which would be missing on every pass.
                    is_complete = False


def find_files(folder, *needles):
    """Return the names of the files that contain any of these byte strings."""
    return {path.name for path, raw in read_files(folder) if any(needle in raw for needle in needles)}


def _list_files(folder):
    """List the files at any depth. Unlike `rglob`, `os.walk` does not raise if a directory vanishes."""
    return [Path(parent, name) for parent, _, names in os.walk(folder) for name in names]


def _read_without_holes(path):
    """Read a file, skipping its holes, because the vector engine's files are large and sparse."""
    if not hasattr(os, "SEEK_DATA"):  # Windows
        return path.read_bytes()
    parts, end = [], 0
    with path.open("rb", buffering=0) as file:
        while True:
            try:
                start = file.seek(end, os.SEEK_DATA)
                end = file.seek(start, os.SEEK_HOLE)
            except OSError as error:
                if error.errno != errno.ENXIO:
                    raise
                return bytes(4_096).join([b"", *parts, b""])
            parts.append(os.pread(file.fileno(), end - start, start))
