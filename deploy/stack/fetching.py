"""A lock that stops parallel test processes from downloading the same files."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from filelock import FileLock


@contextmanager
def lock_download(folder: Path) -> Iterator[None]:
    """Lock a download folder against other processes.

    Once it has the lock, the caller must check again whether the folder exists.
    """
    folder.parent.mkdir(parents=True, exist_ok=True)
    with FileLock(folder.with_name(f"{folder.name}.lock")):
        yield
