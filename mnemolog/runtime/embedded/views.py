"""Open the views of a data folder for a command, which may be the first program to see the folder after an update."""

from __future__ import annotations

from contextlib import closing

from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.projector import Projector
from mnemolog.projections.stores.sqlite import SqliteStore, has_other_version
from mnemolog.runtime.data_folder import Folder, SequencingLock


async def open_views(folder: Folder) -> SqliteStore:
    """Return views that include the whole log; a running server keeps them so itself. Raises Unavailable."""
    with closing(folder.connection()) as database:
        outdated = has_other_version(database)
    lock = SequencingLock(folder)
    try:
        if outdated and not lock.acquire():
            message = f"another version of mnemolog is using {folder.path}: stop it, or run this command with that one"
            raise Unavailable(message)
        store = SqliteStore(folder.connection)
        try:
            if outdated or (await _is_behind(folder, store) and lock.acquire()):
                await fill_views(folder, store)
        except BaseException:
            await store.close()
            raise
        return store
    finally:
        lock.release()


async def fill_views(folder: Folder, store: SqliteStore, on_progress: OnProgress = ignore_progress) -> int:
    """Project all facts into the views; return the end of the log. The caller must hold the sequencing lock."""
    log = folder.log()
    try:
        end, projector = await log.end(0), Projector(log, store)
        while await projector.step():
            on_progress("fill", projector.checkpoint.offset, end)
        return end
    finally:
        await log.close()


async def _is_behind(folder: Folder, store: SqliteStore) -> bool:
    log, checkpoint = folder.log(), await store.checkpoint(0)
    try:
        return (checkpoint.offset if checkpoint else 0) < await log.end(0)
    finally:
        await log.close()
