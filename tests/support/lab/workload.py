"""Repeat the operations in threads, about 15 times a second in all, and watch the health of each process."""

import random
import threading
import time
import traceback
from contextlib import contextmanager
from typing import NamedTuple

from tests.support.lab.hosts import APPS, GATEWAYS, PARTITIONS
from tests.support.lab.operations import ROUTES, Operations

_STOP_SECONDS = 90


class Health(NamedTuple):
    """A process's answer to a readiness probe."""

    at: float
    host: str
    status: int
    body: dict


class Workload:
    """The load of one run."""

    def __init__(self, lab):
        self.operations = Operations(lab)
        self.health = []
        self.problems = []
        """What went wrong apart from the guarantees and the pauses, such as an unexpected exception."""
        self.fault_began = 0.0
        """The time from which pauses count."""
        self._lab = lab
        self._is_paused = False
        self._threads = []

    def start(self):
        operations = self.operations
        for partition in range(PARTITIONS):
            for gateway in GATEWAYS:
                self._repeat(3, operations.append, gateway, partition)
                self._repeat(2, operations.read, gateway, partition)
            for route in ROUTES:
                self._repeat(4, operations.publish, route, partition)
        for gateway in GATEWAYS:
            self._repeat(2, operations.swap, gateway)
            self._repeat(2, operations.replay, gateway)
            self._repeat(2, operations.look_for_erased, gateway)
        self._repeat(6, operations.erase)
        self._repeat(2, operations.follow)
        self._repeat(10, operations.misbehave)
        for host in APPS:
            self._repeat(4, self._probe, host)

    def stop(self):
        """Let the operations finish, and close the publishers."""
        self.operations.stopping.set()
        deadline = time.monotonic() + _STOP_SECONDS
        for thread in self._threads:
            thread.join(max(0, deadline - time.monotonic()))
        closing = self._start_thread(self.operations.close)
        closing.join(_STOP_SECONDS)
        if any(thread.is_alive() for thread in self._threads):
            self.problems.append("a client hangs")

    def begin_fault(self):
        """Count pauses from now on. A fault calls this again if it needs a long preparation."""
        self.fault_began = time.monotonic()

    @contextmanager
    def pause(self):
        """Start no operations during the block, which does not count as an interruption."""
        self._is_paused = True
        yield
        self._is_paused = False
        self.begin_fault()

    def has_succeeded_since(self, since):
        """Return whether every lane has had a success since a time."""
        operations = [operation for operation in self.operations.history if operation.lane]
        succeeded = {operation.lane for operation in operations if operation.result == "ok" and operation.ended > since}
        return succeeded == {operation.lane for operation in operations}

    def _probe(self, host):
        response = self._lab.read_health(host)
        self.health.append(Health(time.monotonic(), host, response.status, response.body))

    def _repeat(self, seconds, step, *arguments):
        """Call `step` about every so many seconds, in its own thread."""

        def repeat():
            due = time.monotonic() + random.uniform(0, seconds)
            while not self.operations.stopping.wait(max(0.2, due - time.monotonic())):
                due = time.monotonic() + seconds * random.uniform(0.7, 1.3)
                if not self._is_paused:
                    step(*arguments)

        self._start_thread(repeat)

    def _start_thread(self, work):
        def run():
            try:
                work()
            except Exception as error:  # noqa: BLE001 -- any exception fails the run
                traceback.print_exc()
                self.problems.append(f"a client raised {error!r}")

        self._threads.append(threading.Thread(target=run, daemon=True))
        self._threads[-1].start()
        return self._threads[-1]
