"""Copy a data folder while its server runs, and restore a copy.

1. A backup has the state of one moment: its pages are copied within one read transaction. Writers continue meanwhile.
2. It is a folder, or a `.tar` file, with `mnemolog.db`, the list of erasures, and a manifest. The manifest is written
   last, so a folder without one is incomplete.
3. It contains no search index, which can be made from the log, and no keys. So a person who reads a backup cannot sign
   access tokens or heads.
4. A restore first checks the database against the manifest.
5. It then works on a copy beside the target, which no server uses. The sequencer erases the data in the list of
   erasures, also from the views, and the freed bytes are overwritten.
6. The finished copy is moved to the target. After an interruption, the restore starts again.
"""

from __future__ import annotations

import asyncio
import hashlib
import shutil
import sqlite3
import tarfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

from mnemolog.audit.transfer.erasure_list import Erasures, write
from mnemolog.audit.transfer.export import manifest_text, parsed_manifest
from mnemolog.domain.ports.audit import OnProgress
from mnemolog.domain.ports.usage import UsageFilter
from mnemolog.domain.values.errors import Corrupt, Malformed, Unavailable
from mnemolog.domain.values.times import from_text, to_text
from mnemolog.files import FileLock, fsync_path
from mnemolog.runtime.data_folder import Folder, require_folder
from mnemolog.runtime.deployment import open_audit_log, operator
from mnemolog.runtime.operator import CommandRejected
from mnemolog.runtime.operator_reads import record_reads
from mnemolog.runtime.process.clock import now
from mnemolog.runtime.process.progress_bar import ProgressBar
from mnemolog.runtime.retention.erasure_list import apply
from mnemolog.runtime.settings.settings import Settings
from mnemolog.version import read_version
from mnemolog.workers.log.sqlite import connect

FORMAT = "mnemolog/backup/1"
DATABASE, ERASURES, MANIFEST = "mnemolog.db", "erasures.jsonl", "manifest.json"
TAR = ".tar"
_PAGES = 2_000
_BLOCK = 1 << 20


@dataclass(frozen=True, slots=True)
class BackupManifest:
    """Describes a backup."""

    created: str
    version: str
    facts: int
    sha256: str

    def text(self) -> bytes:
        """Return the contents of the manifest file."""
        return manifest_text(FORMAT, self) + b"\n"

    @classmethod
    def parse(cls, raw: bytes) -> Self:
        """Read a manifest. Raises Malformed."""
        return parsed_manifest(FORMAT, cls, raw)


def create_backup(settings: Settings, target: Path) -> tuple[BackupManifest, int]:
    """Copy a data folder. Return the manifest, and the length of its list of erasures."""
    source = require_folder(settings)
    if target.exists() and not (target.is_dir() and not any(target.iterdir())):
        message = f"{target} is there already; name a new folder, or a new file that ends with {TAR}"
        raise Unavailable(message)
    try:
        with _create_working_folder(target.with_name(f"{target.name}.part"), "*.part") as work, ProgressBar() as bar:
            manifest, erasures = _write_backup(source, work, bar.update)
            _move_into_place(work, target)
    except (OSError, sqlite3.OperationalError) as error:
        message = f"the backup {target} cannot be written: {error}"
        raise Unavailable(message) from error
    asyncio.run(record_reads(settings, None))
    return manifest, erasures


def _move_into_place(work: Path, target: Path) -> None:
    """Move a finished backup to its place in one step."""
    if target.suffix != TAR:
        with suppress(FileNotFoundError):
            target.rmdir()  # Windows does not replace an empty folder
        work.replace(target)
        return
    packed = work / "packed"
    with tarfile.open(packed, "w") as tar:
        for name in (MANIFEST, ERASURES, DATABASE):
            tar.add(work / name, name)
    packed.replace(target)


@contextmanager
def _create_working_folder(work: Path, like: str) -> Iterator[Path]:
    """Provide a new working folder, and delete it at the end.

    After a kill, such a folder would stay, with a copy of all data. So older ones beside it are deleted, too, unless
    they are locked, which means that they are in use.
    """
    work.parent.mkdir(parents=True, exist_ok=True)
    for left in [work, *work.parent.glob(like)]:
        if left.is_dir() and ((left / DATABASE).exists() or left == work) and not _lock_beside(left).is_locked():
            shutil.rmtree(left)
            _lock_beside(left).path.unlink(missing_ok=True)
    work.mkdir()
    try:
        with lock_folder(work):
            yield work
    finally:
        shutil.rmtree(work, ignore_errors=True)


@contextmanager
def lock_folder(folder: Path) -> Iterator[None]:
    """Lock a working folder to show that it is in use. The lock also ends with the process."""
    lock = _lock_beside(folder)
    try:
        with lock:
            yield
    finally:
        lock.path.unlink(missing_ok=True)


def _lock_beside(folder: Path) -> FileLock:
    """Return the lock of a working folder. Windows could not rename the folder with an open file in it."""
    return FileLock(folder.with_name(f"{folder.name}.lock"))


def _write_backup(source: Folder, folder: Path, on_progress: OnProgress) -> tuple[BackupManifest, int]:
    database = folder / DATABASE
    created = _copy(source.database, database, on_progress)
    log = Folder(folder).log()  # opens the copy, so the source's write-ahead log is not touched
    try:
        asyncio.run(log.scrub())  # copied pages may contain remains of erased data
        facts = asyncio.run(log.end(0))
        erasures = asyncio.run(write(log, 1, folder / ERASURES, created, on_progress))
    finally:
        asyncio.run(log.close())
    manifest = BackupManifest(created, read_version(), facts, digest_of(database, on_progress))
    (folder / MANIFEST).write_bytes(manifest.text())
    return manifest, erasures


def _copy(source: Path, target: Path, on_progress: OnProgress) -> str:
    """Copy the database as it is at one moment, and return the time. Raises Corrupt if the copy is damaged."""
    with closing(connect(source, durable=False)) as database, closing(sqlite3.connect(target)) as copy:
        database.execute("BEGIN")
        database.execute("SELECT count(*) FROM sqlite_master").fetchone()  # the first read fixes the moment
        created = to_text(now())

        def step(_: int, left: int, whole: int) -> None:
            on_progress("copying pages", whole - left, whole)

        database.backup(copy, pages=_PAGES, progress=step)
        database.execute("COMMIT")
        (said,) = copy.execute("PRAGMA quick_check(1)").fetchone()
        if said != "ok":
            message = f"the database file {source} is damaged: {said}; restore the last good backup"
            raise Corrupt(message)
    return created


def digest_of(path: Path, on_progress: OnProgress) -> str:
    """Return the SHA-256 of a file, as hex."""
    digest, done, whole = hashlib.sha256(), 0, path.stat().st_size
    with path.open("rb") as file:
        while block := file.read(_BLOCK):
            digest.update(block)
            done += len(block)
            on_progress("reading bytes", done, whole)
    return digest.hexdigest()


_WITHOUT = (
    "a backup brings back what was erased after it. Give the newest list with --erasures FILE: `mnemolog erasures list`"
    " writes it from the live folder, and every backup holds the one of its time. If none is newer than this backup,"
    " --force restores without"
)


def restore_backup(
    settings: Settings, backup: Path, erasures: Erasures | None, *, force: bool
) -> tuple[BackupManifest, int]:
    """Restore into a new or empty data folder. Return the manifest, and how many things were erased again."""
    if erasures is None and not force:
        raise CommandRejected(_WITHOUT)
    target = settings.data
    if target.exists() and not (target.is_dir() and not any(target.iterdir())):
        message = f"{target} is not empty: restore into a new folder, or move what is there away"
        raise Unavailable(message)
    try:
        with (
            _create_working_folder(target.with_name(f".{target.name}.restoring"), ".*.restoring") as work,
            ProgressBar() as bar,
        ):
            manifest = _unpack_backup(backup, work, bar.update)
            if erasures is not None:
                _check_list_is_newer(manifest, erasures, force=force)
            done = asyncio.run(_apply_erasures(replace(settings, data=work), erasures, bar.update, force=force))
            _fsync_tree(work)
            with suppress(FileNotFoundError):
                target.rmdir()
            work.rename(target)
    except (OSError, sqlite3.OperationalError) as error:
        message = f"{backup} cannot be restored into {target}: {error}"
        raise Unavailable(message) from error
    return manifest, done


def _unpack_backup(backup: Path, work: Path, on_progress: OnProgress) -> BackupManifest:
    """Copy the database out of a backup, and check it. Raises Malformed."""
    try:
        if backup.suffix == TAR:
            with tarfile.open(backup) as tar:
                for name in (MANIFEST, DATABASE):
                    _extract_member(tar, name, work / name)
        else:
            for name in (MANIFEST, DATABASE):
                shutil.copyfile(backup / name, work / name)
    except (FileNotFoundError, KeyError, tarfile.TarError) as error:
        message = f"{backup} is not a complete backup: {error}"
        raise Malformed(message) from error
    manifest = BackupManifest.parse((work / MANIFEST).read_bytes())
    if digest_of(work / DATABASE, on_progress) != manifest.sha256:
        message = f"the {DATABASE} in {backup} does not match its manifest; take another backup"
        raise Malformed(message)
    (work / MANIFEST).unlink()
    return manifest


def _extract_member(tar: tarfile.TarFile, name: str, target: Path) -> None:
    packed = tar.extractfile(name)
    if packed is None:
        raise KeyError(name)
    with packed, target.open("wb") as file:
        shutil.copyfileobj(packed, file)


def _check_list_is_newer(manifest: BackupManifest, erasures: Erasures, *, force: bool) -> None:
    if from_text(erasures.created) <= from_text(manifest.created) and not force:
        message = (
            f"the list of erasures is of {erasures.created}, the backup of {manifest.created}: it knows nothing of what"
            f" was erased since. {_WITHOUT[0].upper()}{_WITHOUT[1:]}"
        )
        raise CommandRejected(message)


async def _apply_erasures(
    settings: Settings, erasures: Erasures | None, on_progress: OnProgress, *, force: bool
) -> int:
    """Apply the list of erasures, and remove all traces of erased data from the file.

    The whole usage log is deleted: it has names and search texts, and no list says which of them were erased since.
    """
    usage = Folder(settings.data).usage()
    await usage.remove(UsageFilter())
    await usage.close()
    done = 0
    if erasures is not None:
        async with open_audit_log(settings) as here, operator(settings) as held:
            done = await apply(here, held, erasures, on_progress, force=force)
    log = Folder(settings.data).log()
    await log.scrub()
    await log.close()
    return done


def _fsync_tree(folder: Path) -> None:
    """Flush everything in a folder to disk, so that it is complete even after a power loss."""
    for path in [*folder.iterdir(), folder]:
        fsync_path(path)
