"""Record what a folder would contain if the process were killed, or the power failed, at any moment."""

import _sqlite3
import ctypes
import os
import shutil
import sqlite3
import stat
import sys
from contextlib import contextmanager
from ctypes import CFUNCTYPE, POINTER, c_char_p, c_int, c_int64, c_void_p
from pathlib import Path
from unittest.mock import patch

import pytest

_WRITES = frozenset(
    {"execute", "executemany", "executescript", "commit", "backup", "close", "__exit__"}
    | {"open", "write", "sendfile", "replace", "rename", "unlink", "rmdir", "mkdir"}
)
"""The built-in functions that can change a file."""


def read_files(folder):
    """Return the contents of all files by their relative paths, without SQLite's shared memory."""
    paths = (path for path in folder.rglob("*") if path.is_file() and not path.name.endswith("-shm"))
    return {path.relative_to(folder): path.read_bytes() for path in paths}


def write_files(folder, files):
    """Replace a folder by one with these files, and return it."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    return folder


@contextmanager
def record_kills(folder):
    """Yield a list that collects each state in which killing this thread's work would leave a folder.

    The files are read after every SQL statement and file operation. This needs one run of the work, and no cleanup
    code can hide a missing step. Open transactions are skipped, because SQLite rolls them back.
    """
    states = [read_files(folder)]

    def on_event(_frame, event, function):
        if event == "c_return" and function.__name__ in _WRITES and not _is_in_transaction(function):
            files = read_files(folder)
            if files != states[-1]:
                states.append(files)

    previous = sys.getprofile()
    sys.setprofile(on_event)
    try:
        yield states
    finally:
        sys.setprofile(previous)


def _is_in_transaction(function):
    owner = getattr(function, "__self__", None)
    try:
        return isinstance(owner, sqlite3.Connection) and owner.in_transaction
    except sqlite3.ProgrammingError:  # The connection is closed.
        return False


class Flushes:
    """Records the data flushed to disk. Files are tracked by inode, so renames are handled."""

    def __init__(self):
        self._contents = {}
        self.folders = {}
        """The directory entries of each flushed folder, keyed by its inode."""

    def read(self, path):
        """Return a file's content at its last flush, or b"" if it was never flushed."""
        return self._contents.get(path.stat().st_ino, b"")

    def read_folder(self, folder):
        """Return the files that would survive a worst-case power failure, in which all unflushed writes are lost."""
        return {path.relative_to(folder): self.read(path) for path in folder.iterdir() if path.is_file()}

    def record(self, inode, content):
        self._contents[inode] = content


@contextmanager
def record_flushes(folder):
    """Yield the `Flushes` of Python code below `folder`, and of SQLite databases that are opened meanwhile."""
    flushes = Flushes()
    fsync = os.fsync

    def watched_fsync(descriptor):
        fsync(descriptor)
        status = os.fstat(descriptor)
        for path in [folder, *folder.rglob("*")]:
            if path.exists() and os.path.samestat(path.stat(), status):
                if stat.S_ISDIR(status.st_mode):
                    flushes.folders[status.st_ino] = {child.name for child in path.iterdir()}
                else:
                    flushes.record(status.st_ino, path.read_bytes())

    with patch.object(os, "fsync", watched_fsync), _watch_sqlite(flushes):
        yield flushes


# SQLite calls `fsync` from C. Its documented hook is a VFS (https://sqlite.org/vfs.html), so the default VFS is
# wrapped. The structures below are those of sqlite3.h.

_MAIN_DB, _WAL = 0x100, 0x80000
_Sync = CFUNCTYPE(c_int, c_void_p, c_int)
_Open = CFUNCTYPE(c_int, c_void_p, c_void_p, c_void_p, c_int, c_void_p)
_in_use = []
"""Keeps the structures alive, because a connection may outlive the recording."""


class _IoMethods(ctypes.Structure):
    _fields_ = (
        ("iVersion", c_int),
        ("xClose", c_void_p),
        ("xRead", CFUNCTYPE(c_int, c_void_p, c_void_p, c_int, c_int64)),
        ("xWrite", c_void_p),
        ("xTruncate", c_void_p),
        ("xSync", _Sync),
        ("xFileSize", CFUNCTYPE(c_int, c_void_p, POINTER(c_int64))),
        ("others", c_void_p * 12),
    )


class _Vfs(ctypes.Structure):
    _fields_ = (
        ("iVersion", c_int),
        ("szOsFile", c_int),
        ("mxPathname", c_int),
        ("pNext", c_void_p),
        ("zName", c_char_p),
        ("pAppData", c_void_p),
        ("xOpen", _Open),
        ("others", c_void_p * 15),
    )


@contextmanager
def _watch_sqlite(flushes):
    library = ctypes.CDLL(getattr(_sqlite3, "__file__", None))
    if not hasattr(library, "sqlite3_vfs_find"):
        pytest.skip("this Python does not export SQLite's functions")
    library.sqlite3_vfs_find.restype = POINTER(_Vfs)
    default = library.sqlite3_vfs_find(None)

    def open_file(_vfs, name, file, flags, out_flags):
        code = default.contents.xOpen(default, name, file, flags, out_flags)
        if not code and flags & (_MAIN_DB | _WAL):
            _watch_file(file, Path(os.fsdecode(ctypes.string_at(name))).stat().st_ino, flushes)
        return code

    vfs = _Vfs.from_buffer_copy(default.contents)
    vfs.zName, vfs.xOpen = b"watched", _Open(open_file)
    _in_use.append(vfs)
    library.sqlite3_vfs_register(ctypes.byref(vfs), 1)
    try:
        yield
    finally:
        library.sqlite3_vfs_register(default, 1)
        library.sqlite3_vfs_unregister(ctypes.byref(vfs))


def _watch_file(file, inode, flushes):
    """Record a file's content at each flush. Read it through SQLite, as closing another descriptor drops its locks."""
    methods_pointer = ctypes.cast(file, POINTER(POINTER(_IoMethods)))  # the first field of a sqlite3_file
    original = _IoMethods.from_buffer_copy(methods_pointer[0].contents)

    def sync(file, flags):
        size = c_int64()
        original.xFileSize(file, size)
        content = ctypes.create_string_buffer(size.value)
        original.xRead(file, content, size.value, 0)
        flushes.record(inode, content.raw)
        return original.xSync(file, flags)

    methods = _IoMethods.from_buffer_copy(original)
    methods.xSync = _Sync(sync)
    _in_use.append(methods)
    methods_pointer[0] = ctypes.pointer(methods)
