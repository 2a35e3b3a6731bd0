"""What a full or failing disk raises, and how to stop on one."""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager

from mnemolog.domain.values.errors import Unavailable

_log = logging.getLogger(__name__)
DISK_ERRORS = (OSError, sqlite3.OperationalError, Unavailable)


@contextmanager
def skip_if_disk_full() -> Iterator[None]:
    """Stop without the work within the `with` block if the disk is full: it only makes the next start faster."""
    try:
        yield
    except DISK_ERRORS as error:
        _log.warning("the data folder cannot be written: %s; the next start makes up for it", error)
