"""Let publishers finish before the process ends, however it ends.

To *finish* is to send the buffered commands, and to log any that were not stored.

1. On a normal exit, we finish twice: once in an `atexit` handler, while `logging` still works, and again after the last
   handler has run.
2. `os._exit` runs no exit handlers, so it is wrapped. RQ, Celery and `multiprocessing` end their children with it.
3. Our SIGTERM handler replaces the default action: it finishes, and then lets the signal kill the process.
   `signal.getsignal` reports our handler as `SIG_DFL`, and setting `SIG_DFL` reinstalls it. uvicorn, for example, does
   that just before it raises the signal again. SIGHUP, which a closed terminal sends, is treated in the same way, and
   everything said of SIGTERM below applies to it too.

Only the main thread can set a signal handler, but any thread may create a publisher. So `install` runs when `mnemolog`
is imported, and this module must import quickly. Until the first command is published, the handler is *dormant*: it is
registered with Python, but the operating system still takes the default action. Python only runs a handler between
calls into C, and a program that never publishes must still die immediately, even during a long call. If the import
itself runs in another thread, a background thread listens for the signal instead.
"""

from __future__ import annotations

import _thread
import atexit
import faulthandler
import os
import signal
import sys
import threading
import time
from contextlib import suppress
from types import BuiltinFunctionType, FrameType
from typing import Any, NoReturn, Protocol

_EXIT_SECONDS = 120.0
"""How long a normal exit waits for a server that does not answer."""
_DEFER_SECONDS = 1.0
_REPEAT_SECONDS = 0.005
_SIGNALS = (signal.SIGTERM, signal.SIGHUP) if os.name == "posix" else ()
_LOCK_OWNERS = frozenset({"mnemolog", "kafka", "httpx2", "httpcore2", "logging", "importlib"})
"""Packages whose code may hold a lock that the sending threads need."""

# The `signal` module delegates to `_signal`. Wrapping the functions of `_signal` therefore also affects code that has
# already run `from signal import signal`.
_signal: Any = sys.modules["_signal"]
_set_handler, _get_handler, _exit_at_once = _signal.signal, _signal.getsignal, os._exit
try:
    from ctypes import PYFUNCTYPE, c_int, c_void_p, pythonapi

    # `PyOS_setsig` changes the signal's action in the operating system, but not the handler that Python has recorded.
    # Unlike `signal.signal`, it works from any thread.
    _set_action: Any = PYFUNCTYPE(c_void_p, c_int, c_void_p)(("PyOS_setsig", pythonapi))
    _get_action: Any = PYFUNCTYPE(c_void_p, c_int)(("PyOS_getsig", pythonapi))
except (ImportError, AttributeError):
    # Python was built without libffi, so our signal handler has to stay active all the time.
    _set_action = _get_action = None


class Work(Protocol):
    """Buffered work that a process must complete before it ends. Neither method may block indefinitely."""

    @property
    def is_idle(self) -> bool:
        """Whether all commands have been sent, and all failures have been reported."""
        ...

    def flush(self, patient_until: float) -> object:
        """Send the buffered commands.

        Until `patient_until`, a `time.monotonic` value, keep waiting even if the server does not respond.
        """
        ...

    def finish(self, patient_until: float) -> None:
        """Flush, and log whatever was not stored."""
        ...


class _Process:
    """The state of this process's shutdown. A forked child gets a new instance."""

    def __init__(self) -> None:
        self.work: Work | None = None
        # The address of Python's C-level signal handler. It replaces the default action once there is something to
        # flush.
        self.dormant_action: int | None = None
        self.listened: dict[int, int] = {}  # The address of `faulthandler`'s handler, by signal; see `_listen`.
        self.wakeup: int | None = None  # The descriptor that we passed to `signal.set_wakeup_fd`.
        self.has_set_handler = False  # Whether the program has since set its own SIGTERM handler.
        self.exit_began: float | None = None
        self.terminated_at: float | None = None
        # The signal that arrived at `terminated_at`, which is SIGTERM or SIGHUP.
        self.fatal_signal: int = signal.SIGTERM
        self.finishing: list[int] = []  # The ids of the threads that are running `_finish`.
        self.is_ending = False  # Whether the final `finish` before the exit has begun.
        self.is_dying = False  # Whether the SIGTERM handler has begun its `finish`.


_process = _Process()
_forking = threading.local()


class _ExitHandler:
    """Flushes the publishers twice: when `atexit` calls it, and when `atexit` drops it after the last handler.

    The second time is needed because handlers that were registered earlier run later, and may still publish. For
    example, `logging`'s handler flushes buffered records.
    """

    def __init__(self) -> None:
        self._owner = _process

    def __call__(self) -> None:
        if self._owner is _process and _process.work is not None:
            _finish(_begin_exit())

    def __del__(self) -> None:
        # Do nothing in a `multiprocessing` child, which drops its parent's exit handlers when it starts.
        if self._owner is _process:
            _process.is_ending = True
            self()


def install() -> None:
    """Wrap `os._exit`, and handle SIGTERM and SIGHUP unless the program already handles or ignores them."""
    os._exit = _finish_and_exit
    # The rest is not needed on Windows, which has no fork and ends processes without a signal.
    if os.name != "posix":
        return

    os.register_at_fork(before=_block_sigterm, after_in_parent=_unblock_sigterm, after_in_child=_start_child)
    _signal.signal, _signal.getsignal = _replace_default, _hide_handler
    _handle_defaults()


def register(work: Work) -> None:
    """Register `work` to be completed before this process ends. Call this whenever more work is added.

    If the process is already ending, the work is completed immediately, because there will be no later chance.
    """
    if _process.work is None:
        _process.work = work
        atexit.register(_ExitHandler())
        _wake_handler()
        for number in _list_defaults():
            _listen(number)
    die_if_terminated()
    if _process.is_ending:
        _finish(0.0)


def die_if_terminated() -> None:
    """If a SIGTERM was deferred, flush the publishers and let it kill the process. The caller must hold no locks."""
    if is_terminated() and threading.current_thread() is threading.main_thread():
        _die()


def is_terminated() -> bool:
    """Return whether SIGTERM has arrived. If so, a normal exit stops waiting for an unresponsive server."""
    return _process.terminated_at is not None


def is_ending() -> bool:
    """Return whether the final `finish` has begun, after which nothing else will send buffered commands."""
    return _process.is_ending


def flush() -> None:
    """Send the buffered commands during a normal exit, before resources that are needed to send them are closed."""
    if _process.work is not None:
        _process.work.flush(_begin_exit())


def _begin_exit() -> float:
    """Return the deadline until which a normal exit waits for an unresponsive server.

    The first call starts the countdown, so all steps of the exit share one deadline.
    """
    if _process.exit_began is None:
        _process.exit_began = time.monotonic()
    return _process.exit_began + _EXIT_SECONDS


def _finish(patient_until: float) -> None:
    """Send the buffered commands and log any failures, deferring SIGTERM until that is done.

    Otherwise the signal could kill the process after a lost command is detected, but before that loss is logged.
    """
    thread = _thread.get_ident()
    _process.finishing.append(thread)
    try:
        if _process.work is not None:
            _process.work.finish(patient_until)
    finally:
        _process.finishing.remove(thread)
        die_if_terminated()


def _finish_and_exit(status: int) -> NoReturn:
    """Send the commands that publishers have buffered, and then exit without any other cleanup."""
    status = status.__index__()
    try:
        _process.is_ending = True
        # A `multiprocessing` child calls `os._exit` after its target returns, so treat that as a normal exit.
        is_normal = (module := sys.modules.get("multiprocessing.util")) is not None and module.is_exiting()
        _finish(_begin_exit() if is_normal else 0.0)
    finally:
        _exit_at_once(status)


# ---- SIGTERM ---------------------------------------------------------------------------------------------------------


def _list_defaults() -> list[int]:
    """Return the signals that have no handler at all, and would kill the process at once."""
    # Python also reports `SIG_DFL` if a C library such as `faulthandler` has set a handler, so ask the system too.
    return [one for one in _SIGNALS if _get_handler(one) == signal.SIG_DFL and not (_get_action and _get_action(one))]


def _handle_defaults() -> None:
    # Setting a handler raises ValueError outside the main thread.
    with suppress(ValueError):
        for number in _list_defaults():
            _replace_default(number, _signal.SIG_DFL)


def _listen(number: int) -> None:
    """Start a thread that waits for a signal, finishes the work, and then lets the signal kill the process.

    This is for programs that first import `mnemolog` outside the main thread, where Python cannot set a handler.
    `faulthandler` can, and its handler writes a traceback to a file. We use a pipe as that file, to wake the thread.
    """
    if not _get_action or _has_greenlets():
        return
    reading, writing = os.pipe()
    os.set_blocking(writing, False)

    def wait() -> None:
        # The pipe fails or ends if the program closes all of its file descriptors.
        with suppress(OSError):
            if os.read(reading, 1):
                _die_in_thread(number)
        _stop_listening(number)

    # No thread can be started while the interpreter is shutting down.
    with suppress(RuntimeError):
        _thread.start_new_thread(wait, ())
        faulthandler.register(number, writing, all_threads=False)
        _process.listened[number] = _get_action(number)


def _stop_listening(number: int) -> None:
    """Restore a signal's default action, unless the program has set its own handler since `_listen`."""
    if number in _process.listened and _process.listened.pop(number) == _get_action(number):
        faulthandler.unregister(number)


def _die_in_thread(number: int) -> None:
    _process.terminated_at = time.monotonic()
    _process.is_dying = _process.is_ending = True
    try:
        _finish(0.0)
    finally:
        faulthandler.unregister(number)
        os.kill(os.getpid(), number)
        # As in `_die`, PID 1 in a container survives the signal.
        _process.terminated_at = None
        _process.is_dying = _process.is_ending = False


def _replace_default(number: int, handler: Any, /) -> Any:
    is_default = number in _SIGNALS and handler == signal.SIG_DFL
    _process.has_set_handler |= number == signal.SIGTERM and not is_default
    previous = _set_handler(number, _on_sigterm if is_default else handler)
    if is_default and _get_action:
        _process.dormant_action = _get_action(number)
        _rest_handler()
    return _signal.SIG_DFL if previous is _on_sigterm else previous


def _rest_handler() -> None:
    is_unneeded = _process.work is None
    if _set_action and is_unneeded:
        for number in _list_handled():
            # Only restore the default action if no C library has installed its own handler in the meantime.
            if _get_action(number) == _process.dormant_action:
                _set_action(number, None)
        # If another thread has published since the check above, the signal handler is needed after all.
        if _process.work is not None:
            _wake_handler()


def _wake_handler() -> None:
    if _process.dormant_action is None:
        return
    for number in (handled := _list_handled()):
        # If a C library has installed its own handler in the meantime, put that handler back.
        if previous := _set_action(number, _process.dormant_action):
            _set_action(number, previous)
    if signal.SIGTERM in handled and (module := sys.modules.get("multiprocessing")) and module.parent_process():
        _watch_wakeups()


def _list_handled() -> list[int]:
    """Return the signals that still use our handler, which are those for which the program has not set its own."""
    return [number for number in _SIGNALS if _get_handler(number) is _on_sigterm]


def _watch_wakeups() -> None:
    """Start a thread that sends SIGTERM again if the main thread has missed it.

    If the signal arrives just before the main thread blocks, Python never runs the handler. This happens in a
    `multiprocessing` pool, which terminates its workers just as they begin to wait for the next task, and then waits
    for them indefinitely.
    """
    if threading.current_thread() is not threading.main_thread() or _has_greenlets():
        return
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    # If a wakeup descriptor is already set, for example by an event loop, restore it and do without the thread.
    if (previous := signal.set_wakeup_fd(writing, warn_on_full_buffer=False)) != -1:
        signal.set_wakeup_fd(previous)
        os.close(reading)
        os.close(writing)
        return

    def watch(main_thread: int) -> None:
        # Stop quietly if the read fails, which happens if the program closes all of its file descriptors.
        with suppress(OSError):
            while numbers := os.read(reading, 64):
                time.sleep(_REPEAT_SECONDS)
                if signal.SIGTERM in numbers and not _process.has_set_handler and not _process.is_dying:
                    signal.pthread_kill(main_thread, signal.SIGTERM)

    _process.wakeup = writing
    _process.has_set_handler = False
    # No thread can be started while the interpreter is shutting down.
    with suppress(RuntimeError):
        _thread.start_new_thread(watch, (_thread.get_ident(),))


def _hide_handler(number: int, /) -> Any:
    handler = _get_handler(number)
    return _signal.SIG_DFL if handler is _on_sigterm else handler


def _on_sigterm(number: int, frame: FrameType | None) -> None:
    """Handle SIGTERM: finish the work without returning to the program, and then die of the signal.

    If the interrupted code may hold a lock that sending needs, let it continue, and try again a moment later. A second
    signal, such as the `timeout` command sends, has no further effect.
    """
    if _process.is_dying:
        return
    if is_first := _process.terminated_at is None:
        _process.fatal_signal = number
    _process.terminated_at = terminated_at = _process.terminated_at or time.monotonic()

    if _thread.get_ident() in _process.finishing:
        return
    if _process.work is None or _process.work.is_idle:
        _die()
    elif _has_greenlets():
        # Under gevent, a signal handler must not block. `start_new_thread` is patched to start a greenlet, which may.
        _thread.start_new_thread(_die, ())
    elif not _may_hold_lock(frame) or time.monotonic() > terminated_at + _DEFER_SECONDS:
        _die()
    elif is_first:
        try:
            _thread.start_new_thread(_repeat_sigterm, (_thread.get_ident(),))
        except RuntimeError:
            # No thread can be started while the interpreter is shutting down, so exit now.
            _die()


def _has_greenlets() -> bool:
    return not isinstance(_thread.start_new_thread, BuiltinFunctionType)


def _may_hold_lock(frame: FrameType | None) -> bool:
    while frame is not None and str(frame.f_globals.get("__name__")).partition(".")[0] not in _LOCK_OWNERS:
        frame = frame.f_back
    return frame is not None


def _repeat_sigterm(main_thread: int) -> None:
    while _process.terminated_at is not None and not _process.is_dying:
        signal.pthread_kill(main_thread, _process.fatal_signal)
        time.sleep(_REPEAT_SECONDS)


def _die() -> None:
    """Finish the work, and raise the signal again with its default action. This only works on the main thread."""
    if _process.is_dying:
        return
    _process.is_dying = _process.is_ending = True
    try:
        if _process.work is not None:
            _process.work.finish(0.0)
    finally:
        _set_handler(_process.fatal_signal, _signal.SIG_DFL)
        signal.raise_signal(_process.fatal_signal)
        # If we are PID 1 in a container, we are still alive, because the kernel skips default signal actions for that
        # process. Carry on, as the program would have without our handler.
        _process.terminated_at = None
        _process.is_dying = _process.is_ending = False
        _set_handler(_process.fatal_signal, _on_sigterm)


def _block_sigterm() -> None:
    """Block SIGTERM during a fork.

    If a signal with a Python handler reaches the child before it has started running, Python discards the signal.
    """
    _forking.was_blocked = signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])


def _unblock_sigterm() -> None:
    if not _forking.was_blocked:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])


def _start_child() -> None:
    # Create a new `_Process`, so that the exit handler inherited from the parent can tell that it is running in a
    # child.
    global _process
    parent, _process = _process, _Process()
    _process.dormant_action, _process.listened = parent.dormant_action, parent.listened
    # The child must not wake its parent's thread. It can set a handler instead, as it only has a main thread.
    for number in _SIGNALS:
        _stop_listening(number)
    _handle_defaults()
    if parent.wakeup is not None and (wakeup := signal.set_wakeup_fd(-1)) != parent.wakeup:
        signal.set_wakeup_fd(wakeup)
    _rest_handler()
    _unblock_sigterm()
