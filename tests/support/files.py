"""Search the bytes of a folder whose owner may be running, without any code of mnemolog."""

import errno
import os
from contextlib import suppress
from pathlib import Path


def read_files(folder):
    """Yield each file's path and bytes. What goes away meanwhile is passed over, where `rglob` would raise."""
    assert folder.is_dir(), folder
    for parent, _, names in os.walk(folder):
        for path in (Path(parent, name) for name in names):
            with suppress(FileNotFoundError):
                if path.is_file():  # not a socket
                    yield path, _read_without_holes(path)


def find_files(folder, *needles):
    """Return the names of the files that hold any of these bytes."""
    return {path.name for path, raw in read_files(folder) if any(needle in raw for needle in needles)}


def _read_without_holes(path):
    """The vector engine's files are large and sparse."""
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
