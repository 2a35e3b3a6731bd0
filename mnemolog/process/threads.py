"""Threads beside the embedded server, each with its own event loop, and the end of the process.

If such a thread fails, the server ends, too. Otherwise nobody would notice that its work is not done any more.

At the end, the process waits for its threads and logs for which, except for those that load a model. Nothing can
interrupt native code, and a model that is being loaded has nothing to save. Python would wait for a normal thread, and
end a daemon thread within native code, which may crash. So in this case, the process is ended directly.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from mnemolog.domain.values.errors import Fenced

_log = logging.getLogger("mnemolog.runtime.process.threads")
_JOIN_SECONDS = 1.0
_LOADING_SECONDS = 10.0


class DetachedThread(threading.Thread):
    """A thread for which its process does not wait at the end."""

    def __init__(self, work: Callable[[], None], name: str) -> None:
        """`work` is what the thread does."""
        super().__init__(target=work, name=name, daemon=True)


def join_thread(thread: threading.Thread, description: str) -> None:
    """Wait for a thread that has been told to end. Log it if that takes more than a moment."""
    if thread.is_alive():
        thread.join(_JOIN_SECONDS)
    if thread.is_alive():
        _log.info("stopping: waiting for %s", description)
        thread.join()


@contextmanager
def open_runner(
    create_loop: Callable[[], asyncio.AbstractEventLoop] = asyncio.new_event_loop,
) -> Iterator[asyncio.Runner]:
    """Provide an `asyncio.Runner` that can also be closed while Python is ending.

    Closing starts a thread to shut the loop's executor down, which Python 3.12.0 to 3.12.2 refuse by then. The loop is
    closed all the same, and Python itself ends the executor's threads.
    """
    runner = asyncio.Runner(loop_factory=create_loop)
    try:
        yield runner
    finally:
        try:
            runner.close()
        except RuntimeError:
            if not _is_shutting_down():
                raise


def run_blocking(work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine to its end on a loop of its own, also if the caller's thread runs another."""
    running_loop = None
    with suppress(RuntimeError):
        running_loop = asyncio.get_running_loop()
    if running_loop is None:
        # Unlike `asyncio.run`, this leaves the loop alone that the program may have set for its thread.
        with open_runner() as runner:
            runner.run(work)
    else:
        with ThreadPoolExecutor(1, "mnemolog-blocking") as executor:
            executor.submit(asyncio.run, work).result()


def finish_loading() -> None:
    """Wait some seconds for detached threads. For programs that are not ours to end directly, as `leave` does."""
    for thread in threading.enumerate():
        if isinstance(thread, DetachedThread):
            thread.join(_LOADING_SECONDS)


def leave(code: int) -> int:
    """Return the exit code. If a `DetachedThread` still runs, end the process with this code at once."""
    if any(isinstance(thread, DetachedThread) for thread in threading.enumerate()):
        logging.shutdown()
        sys.stdout.flush()
        os._exit(code)
    return code


async def run_until_stopped(work: Coroutine[Any, Any, None], stopping: asyncio.Event) -> None:
    """Do work that never ends by itself, and cancel it when `stopping` is set. Raises what the work raises."""
    work_task = asyncio.ensure_future(work)
    stop_task = asyncio.ensure_future(stopping.wait())
    try:
        await asyncio.wait({work_task, stop_task}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        stop_task.cancel()
        work_task.cancel()
    with suppress(asyncio.CancelledError):
        await work_task


if TYPE_CHECKING:
    from mnemolog.workers.hosting.faust_host import WorkerService


class HostedThread:
    """Runs an object with `run` and `stop` on a thread. If it fails, `on_failure` is called."""

    def __init__(self, name: str, hosted: WorkerService) -> None:
        """`name` is the thread's name."""
        self.failed: BaseException | None = None
        self.on_failure: Callable[[], None] = lambda: None
        self._hosted = hosted
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name=name)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Stop it and wait for its end."""
        if self._thread.is_alive():
            with suppress(RuntimeError):  # it has just ended, and its loop, too
                self._loop.call_soon_threadsafe(lambda: asyncio.ensure_future(self._hosted.stop()))
            join_thread(self._thread, self._thread.name)
        self._loop.close()

    def _run(self) -> None:
        try:
            with open_runner(lambda: self._loop) as runner:
                runner.run(self._hosted.run())
        except Fenced:  # the folder's files are gone, which the log's thread reports
            return
        except BaseException as error:  # noqa: BLE001 -- the thread ends, and the process must know
            if isinstance(error, RuntimeError) and _is_shutting_down():
                return
            self.failed = error
            _log.critical("%s has failed; the server ends", self._thread.name, exc_info=error)
            self.on_failure()


def _is_shutting_down() -> bool:
    """Return whether Python is ending, when no executor takes new work. Programs may leave a folder open."""
    try:
        with ThreadPoolExecutor(1) as probe:
            probe.submit(int)
    except RuntimeError:
        return True
    return False
