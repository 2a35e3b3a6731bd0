"""Interrupt work at each call of a port in turn, once before the call takes effect and once after it.

    for crash in each_crash(MemoryLog):
        log = prepare()
        with crash:
            work(log)
        check(log)

The loop ends after the first run that is not interrupted, so a new step in the work is tried automatically. A port is
a class, whose public methods are all watched, or a tuple of a class and method names.
"""

import inspect
import logging
from contextlib import ExitStack
from functools import wraps
from itertools import count
from unittest.mock import patch

from mnemolog.domain.values.errors import Unavailable

_log = logging.getLogger(__name__)


class Killed(BaseException):
    """Simulates a killed process. It bypasses `except Exception`, and every later port call raises it again."""


def each_crash(*ports, error=Killed, only=None):
    """Yield a context that injects a failure at each step in turn. Errors other than `Killed` fail only one call.

    `only` filters calls by their positional arguments, for example to select a client's writes.
    """
    return _each_step(lambda step: _Interruption(ports, step, error, only))


def each_pause(*ports):
    """Yield a context that pauses at each step in turn, and runs its `meanwhile` coroutine as a concurrent process."""
    return _each_step(lambda step: _Interruption(ports, step))


ERRORS = (Killed, Unavailable)
"""The failures to inject: a killed process, and a single server error."""


def _each_step(make_interruption):
    for step in count():
        interruption = make_interruption(step)
        yield interruption
        if not interruption.place:
            assert step, "the work has called none of the ports"
            return


class _Interruption(ExitStack):
    """Patches the ports while it is entered, and suppresses the error that it has injected."""

    def __init__(self, ports, step, error=None, only=None):
        super().__init__()
        self._only = only
        self._ports = ports
        self._steps_left = step
        self._error = error
        self.meanwhile = None
        self.place = ""
        """Where the operation was interrupted, such as "before MemoryLog.commit", or empty if it was not."""

    def __enter__(self):
        for port in self._ports:
            kind, *names = port if isinstance(port, tuple) else (port,)
            for name in names or [name for name, _ in inspect.getmembers(kind, inspect.isfunction) if name[0] != "_"]:
                self.enter_context(patch.object(kind, name, self._watch(getattr(kind, name))))
        return self

    def __exit__(self, kind, error, traceback):
        super().__exit__(kind, error, traceback)
        return bool(self.place and self._error) and isinstance(error, self._error | Unavailable)

    def _watch(self, method):
        @wraps(method)
        def call(*arguments, **options):
            self._pass(f"before {method.__qualname__}")
            result = method(*arguments, **options)
            self._pass(f"after {method.__qualname__}")
            return result

        @wraps(method)
        async def call_async(*arguments, **options):
            if self._pass(f"before {method.__qualname__}"):
                await self.meanwhile()
            result = await method(*arguments, **options)
            if self._pass(f"after {method.__qualname__}"):
                await self.meanwhile()
            return result

        watched = call_async if inspect.iscoroutinefunction(method) else call
        if self._only is None:
            return watched
        return lambda *arguments, **options: (watched if self._only(*arguments) else method)(*arguments, **options)

    def _pass(self, place):
        """Count a step. At the target step, raise the configured error, or return True if there is none."""
        self._steps_left -= 1
        if self._steps_left == -1:
            self.place = place
            _log.warning("interrupted %s", place)  # Shows the interrupted step in a failed test's log.
            if self._error:
                raise self._error(place)
            return True
        if self.place and self._error is Killed:
            raise Killed(self.place)
        return False
