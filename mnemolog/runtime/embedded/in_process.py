"""Open a data folder within a program: the service runs on threads, and its use cases are called directly.

1. If the same folder is opened twice in one process, it is shared: a notebook's cell may be run again.
2. It is closed when the last user releases it, or when the program ends. All answered writes are durable.
3. The threads do not exist in a forked process. There, calls are refused, and the parent's locks are released.
"""

from __future__ import annotations

import asyncio
import os
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from mnemolog.domain.aggregates.access import RIGHTS
from mnemolog.domain.values.errors import FolderInUse, MemoryClosed
from mnemolog.runtime.command_signing import Signatory
from mnemolog.runtime.data_folder import Folder, SequencingLock, check_clock
from mnemolog.runtime.embedded.first_start import address
from mnemolog.runtime.embedded.parts import Parts
from mnemolog.runtime.process.threads import finish_loading
from mnemolog.runtime.settings.environment import of_program
from mnemolog.service.context import Context, Principal
from mnemolog.service.rpc import Reply, answer_call

_OPEN: dict[Path, _Running] = {}
_OPENING = threading.Lock()


class _Running:
    """An open folder, with an event loop for the app."""

    def __init__(self, path: Path) -> None:
        """Lock the folder and start the service. Raises FolderInUse, Unavailable, Corrupt."""
        path.mkdir(mode=0o700, parents=True, exist_ok=True)  # readable by its owner only
        settings = of_program(path)
        folder = Folder(path)
        self._principal = Principal("local", "anonymous", rights=RIGHTS)
        self.path, self.holders, self.process = path, 0, os.getpid()
        self._lock = SequencingLock(folder)
        if not self._lock.acquire():
            raise FolderInUse(_in_use(path, self._lock.holder()))
        try:
            check_clock(folder)
            signatory = Signatory(settings)
            signatory.ready()
            self._parts = Parts(settings, folder, signatory)
            self._parts.__enter__()
        except BaseException:
            self._lock.release()
            raise
        self._asking: set[asyncio.Future[Reply]] = set()
        self.loop = _fast_loop()
        self._thread = threading.Thread(target=self.loop.run_forever, name="mnemolog-memory", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop the service and release the lock."""
        asyncio.run_coroutine_threadsafe(self._end(), self.loop).result()
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()
        self._parts.__exit__(None, None, None)
        self._lock.release()

    async def call(self, operation: str, arguments: bytes, key: str) -> Reply:
        """Run a use case."""
        asking = asyncio.ensure_future(
            answer_call(self._parts.services, Context(self._principal, key), operation, arguments)
        )
        self._asking.add(asking)
        asking.add_done_callback(self._asking.discard)
        return await asking

    async def _end(self) -> None:
        """Wait for requests in progress, then cancel the app's other tasks."""
        if self._asking:
            await asyncio.wait(self._asking)
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    def forget(self) -> None:
        """Release the lock in a forked process. The parent still holds it."""
        self._lock.release()


def _fast_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop like the HTTP server's, which is faster than Python's own."""
    try:
        import uvloop
    except ImportError:  # it does not support every system
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


def _in_use(path: Path, holder: str) -> str:
    """Return a message that says who uses the folder, and what to do."""
    url = address(path)
    if url is not None:
        return f'a server runs on {path}, {holder}: use it with Memory("{url}", token="…"), or stop it first'
    return (
        f"{path} is open in {holder}, and a folder has one writer at a time: close the memory there; or let"
        f" `mnemolog serve --data {path}` have the folder, and give each program the server's URL"
    )


class FolderLease:
    """One user's access to an open folder."""

    def __init__(self, running: _Running) -> None:
        """The caller has increased `holders` already."""
        self._running = running
        self._released = False

    def call(self, operation: str, arguments: bytes, key: str) -> Future[Reply]:
        """Run a use case, from any thread. Raises MemoryClosed after `release`, or in a forked process."""
        running = self._running
        if running.process != os.getpid():
            message = (
                f"{running.path} was opened by process {running.process}, of which this one is a fork: only that one"
                " may use it. Open the memory after the fork, in one process, or run `mnemolog serve` for several"
            )
            raise MemoryClosed(message)
        if self._released or _OPEN.get(running.path) is not running:
            message = "this memory has been closed; open it again"
            raise MemoryClosed(message)
        return asyncio.run_coroutine_threadsafe(running.call(operation, arguments, key), running.loop)

    def release(self) -> None:
        """End the access. The last one closes the folder."""
        with _OPENING:
            if self._released or self._running.process != os.getpid():
                return
            self._released = True
            self._running.holders -= 1
            if not self._running.holders and self._running.path in _OPEN:
                _OPEN.pop(self._running.path).close()


def hold(path: Path) -> FolderLease:
    """Open a folder, or share it if it is open in this process. Raises FolderInUse, Unavailable, Corrupt."""
    path = path.expanduser().resolve()
    with _OPENING:
        running = _OPEN.get(path)
        if running is None:
            with ThreadPoolExecutor(
                1, "mnemolog-opening"
            ) as elsewhere:  # a notebook's thread has a running loop already
                opening = elsewhere.submit(_Running, path)
                try:
                    running = _OPEN[path] = opening.result()
                except KeyboardInterrupt:  # it is opened nevertheless, and nobody could close it later
                    opening.add_done_callback(_dropped)
                    raise
            _ending()
        running.holders += 1
    return FolderLease(running)


def _dropped(opening: Future[_Running]) -> None:
    if opening.exception() is None:
        opening.result().close()


# ---- the end of the process, and its forks ---------------------------------------------------------------------------


_watching: list[threading.Thread] = []


def _ending() -> None:
    """Close everything when the main thread and the program's other threads have ended.

    `atexit` would be too late: Python waits for the log's thread before it.
    """
    if not _watching:
        _watching.append(threading.Thread(target=_close_all, name="mnemolog-closing"))
        _watching[0].start()


def _outlives(thread: threading.Thread) -> bool:
    """Return whether it is a thread of the program for which Python waits, and which may still use the memory."""
    return thread.is_alive() and not thread.daemon and not thread.name.startswith("mnemolog-")


def _close_all() -> None:
    threading.main_thread().join()
    while others := [one for one in threading.enumerate() if _outlives(one)]:
        for one in others:
            one.join()
    with _OPENING:
        while _OPEN:
            _OPEN.popitem()[1].close()
    finish_loading()


def _forked() -> None:
    """Start without open folders in a forked process.

    References to the parent's are kept, or their files would be closed.
    """
    global _OPENING  # noqa: PLW0603 -- a thread that does not exist here may hold it
    _OPENING = threading.Lock()
    _watching.clear()
    for running in _OPEN.values():
        running.forget()
        _PARENTS.append(running)
    _OPEN.clear()


_PARENTS: list[_Running] = []
os.register_at_fork(after_in_child=_forked)
