"""A lock for downloads that several processes need, because tests run in parallel."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from filelock import FileLock


@contextmanager
def lock_download(folder: Path) -> Iterator[None]:
    """Wait until no other process downloads this folder. Then check again whether it exists."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with FileLock(folder.with_name(f"{folder.name}.lock")):
        yield
