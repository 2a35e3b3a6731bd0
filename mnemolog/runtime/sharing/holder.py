"""The holder of a folder: it runs the service, for its own process and for guests."""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from http import HTTPStatus
from typing import Self

from mnemolog.domain.aggregates.access import RIGHTS
from mnemolog.files import FileLock
from mnemolog.runtime.command_signing import Signatory
from mnemolog.runtime.data_folder import Folder, SequencingLock, check_clock
from mnemolog.runtime.embedded.parts import Parts
from mnemolog.runtime.embedded.tenants import choose_tenant
from mnemolog.runtime.settings.settings import Settings
from mnemolog.runtime.sharing.guest import Guest
from mnemolog.runtime.sharing.listener import Listener
from mnemolog.runtime.sharing.protocol import (
    FINISH_ERASURES,
    HAND_OVER,
    HANDOVER_LOCK,
    RESOLVE_TENANT,
    Call,
    Greeting,
    HolderGone,
    Reply,
    get_version,
)
from mnemolog.service.context import Context, Principal
from mnemolog.service.rpc import answer_call

_log = logging.getLogger(__name__)
_POLICY = ("never", "command_days", "grace_days", "retention_at", "retention_zone", "retention_rate")
_HANDOVER_SECONDS = 60.0


class Dispatcher:
    """Runs calls from any thread or process on the event loop in which it is entered."""

    def __init__(
        self,
        settings: Settings,
        folder: Folder,
        parts: Parts,
        *,
        hand_over: Callable[[], None] | None,
        reserved_for: int | None = None,
    ) -> None:
        """`hand_over` makes way for a server; a server itself has none."""
        policy = {name: getattr(settings, name) for name in _POLICY}
        self._greeting = Greeting(get_version(), settings.model, reserved_for, policy)
        self._folder, self._parts, self._hand_over = folder, parts, hand_over
        self._lock = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._stack = ExitStack()

    async def __aenter__(self) -> Self:
        self._loop = asyncio.get_running_loop()
        try:
            listener = Listener(self._folder.path, self._greeting, self.submit)
            # Somebody may be in the middle of deleting a removed folder, or have made a new one at its path.
            self._stack.callback(lambda: listener.close(remove_files=not self._folder.is_removed()))
        except OSError as error:  # on a full disk, say, where reading and erasing must still work
            _log.warning("other programs cannot use %s while it is open here: %s", self._folder.path, error)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Refuse new calls, and finish those that have begun."""
        with self._lock:
            self._loop = None
        with self._stack:
            await asyncio.sleep(0)  # lets the last submitted ones become tasks
            await asyncio.gather(*self._tasks)

    def submit(self, call: Call) -> Future[Reply]:
        """Begin a call, which cannot be cancelled. This, or the future, may raise HolderGone."""
        pending: Future[Reply] = Future()
        pending.set_running_or_notify_cancel()
        removed = self._folder.is_removed()
        with self._lock:
            if self._loop is None or removed:
                raise HolderGone
            self._loop.call_soon_threadsafe(self._begin, call, pending)
        return pending

    def _begin(self, call: Call, pending: Future[Reply]) -> None:
        task = asyncio.create_task(self._complete(call, pending))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _complete(self, call: Call, pending: Future[Reply]) -> None:
        try:
            pending.set_result(await self._answer_call(call))
        except Exception as error:  # noqa: BLE001 -- of the holder's own operations; the caller raises it
            pending.set_result(Reply(HTTPStatus.INTERNAL_SERVER_ERROR, str(error).encode()))
        finally:
            if not pending.done():
                pending.set_exception(HolderGone())

    async def _answer_call(self, call: Call) -> Reply:
        if call.operation == RESOLVE_TENANT:
            return Reply(HTTPStatus.OK, (call.tenant or choose_tenant(self._folder)).encode())
        if call.operation == FINISH_ERASURES:
            await asyncio.to_thread(self._parts.purge_erased)
            return Reply(HTTPStatus.OK)
        if call.operation == HAND_OVER:
            if self._hand_over is None:
                return Reply(HTTPStatus.CONFLICT)
            self._hand_over()
            return Reply(HTTPStatus.OK)
        ctx = Context(Principal(call.tenant, "anonymous", rights=RIGHTS), call.key)
        return Reply(*await answer_call(self._parts.services, ctx, call.operation, call.arguments))


class HolderThread(threading.Thread):
    """Holds a folder within a program, until it is stopped, a server asks for the folder, or a part fails."""

    def __init__(self, settings: Settings, folder: Folder, lock: SequencingLock, reserved_for: int | None) -> None:
        """The caller has taken `lock`; the thread releases it."""
        super().__init__(name="mnemolog-memory", daemon=True)
        self.folder = folder
        self.dispatcher: Future[Dispatcher] = Future()
        """Done once the folder is open, or with the reason why it is not."""
        self._settings, self._lock, self._reserved_for = settings, lock, reserved_for
        self._loop = create_event_loop()
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        """Tell the thread to close the folder, from any thread."""
        with suppress(RuntimeError):  # the loop has ended already
            self._loop.call_soon_threadsafe(self._stopping.set)

    def run(self) -> None:
        """Open the folder, answer calls, and close it."""
        try:
            check_clock(self.folder)
            self.folder.token_key()  # marks the folder as used, so that the loss of its database is noticed
            signatory = Signatory(self._settings)
            signatory.ready()
            parts = Parts(self._settings, self.folder, signatory)
            parts.on_failure(self.stop)
            with parts, asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._serve(parts))
        except BaseException as error:
            if self.dispatcher.done():
                raise
            self.dispatcher.set_exception(error)
        finally:
            self._lock.release()
            self._loop.close()

    async def _serve(self, parts: Parts) -> None:
        async with Dispatcher(
            self._settings, self.folder, parts, hand_over=self.stop, reserved_for=self._reserved_for
        ) as dispatcher:
            self.dispatcher.set_result(dispatcher)
            await self._stopping.wait()


@contextmanager
def claim_for_server(settings: Settings, folder: Folder) -> Iterator[None]:
    """Take the sequencing lock. A program that has it becomes a guest. Raises FolderInUse, Unavailable."""
    lock, precedence = SequencingLock(folder), FileLock(folder.path / HANDOVER_LOCK)
    guest, since = Guest(folder.path, settings.model), time.monotonic()
    try:
        with folder.translate_errors():
            precedence.acquire(timeout=1)
        while not lock.acquire():
            with suppress(HolderGone):
                if guest.call(Call(HAND_OVER)).status != HTTPStatus.OK:
                    raise lock.explain()
            guest.pause(since, _HANDOVER_SECONDS)
    finally:
        precedence.release()
        guest.disconnect()
    try:
        yield
    finally:
        lock.release()


def create_event_loop() -> asyncio.AbstractEventLoop:
    """Return the fastest event loop that this system has."""
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()
