"""Measure how long writes wait when one of three brokers fails: `python -m bench.kafka_failures`.

It starts three brokers, Redis, two workers and a gateway on this machine (Linux). The exit code is 1 unless each
acknowledged write is stored exactly once, and `audit verify` passes.
"""

from __future__ import annotations

import os
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path

from kafka import KafkaAdminClient
from kafka.errors import KafkaError

from bench.kafka_size import Stack, choose_people, configure, has_share, wait_until
from deploy.stack.kafka import Broker, start_cluster
from mnemolog import Memory
from mnemolog.process.server_process import run, run_json

_PARTITIONS = 4
_TENANT = "bench"
_PAUSE_SECONDS = 0.25
_TIMEOUT_SECONDS = 600
_CALM_WRITES = 60
_OUTAGE_SECONDS = 30
_FAILING_BROKERS = 3
_KAFKA_DEFAULTS = {
    "broker.heartbeat.interval.ms": "2000",
    "broker.session.timeout.ms": "9000",
    "group.initial.rebalance.delay.ms": "3000",
}
"""The local stack shortens these, which would flatter the figures."""


class Writers:
    """Continuously adds messages for one person in each partition."""

    def __init__(self, memory: Memory) -> None:
        """Choose the people."""
        self._memory = memory
        self._acknowledged_at: dict[str, list[float]] = {user: [] for user in choose_people(_TENANT, _PARTITIONS)}
        self._tasks: list[Future[None]] = []

    @contextmanager
    def keep_writing(self) -> Iterator[None]:
        """Write in the background."""
        finished = threading.Event()
        with ThreadPoolExecutor(_PARTITIONS) as pool:
            self._tasks = [pool.submit(self._write, user, finished) for user in self._acknowledged_at]
            try:
                yield
            finally:
                finished.set()

    def measure_wait(self, disturb: Callable[[], object]) -> float:
        """Call `disturb`, and return the longest pause between writes in any partition, in seconds."""
        self._wait_for_writes()
        start = time.monotonic()
        disturb()
        self._wait_for_writes()
        return max(
            later - max(earlier, start)
            for times in self._acknowledged_at.values()
            for earlier, later in pairwise(times)
        )

    def is_each_stored_once(self) -> bool:
        """Return whether the conversations contain exactly the acknowledged messages, in order."""
        return all(
            [message.text for message in self._memory.conversation("chat", user=user).messages()]
            == [str(number) for number in range(len(times))]
            for user, times in self._acknowledged_at.items()
        )

    def _write(self, user: str, finished: threading.Event) -> None:
        chat, times = self._memory.conversation("chat", user=user), self._acknowledged_at[user]
        while not finished.wait(_PAUSE_SECONDS):
            chat.add("user", str(len(times)))
            times.append(time.monotonic())

    def _wait_for_writes(self) -> None:
        goals = [(times, len(times) + _CALM_WRITES) for times in self._acknowledged_at.values()]
        while any(len(times) < goal for times, goal in goals):
            for task in self._tasks:
                if task.done():
                    task.result()
            time.sleep(_PAUSE_SECONDS)


def measure_failures(brokers: Sequence[Broker], writers: Writers) -> Iterator[tuple[str, float]]:
    """Simulate each failure, and yield how long writes had to wait. All replicas are in sync beforehand."""
    for number, broker in enumerate(brokers[:_FAILING_BROKERS], 1):
        wait_until(lambda: _is_in_sync(brokers))
        yield f"broker {number} is killed", writers.measure_wait(broker.kill)
        broker.start()

    for number, broker in enumerate(brokers[:_FAILING_BROKERS], 1):
        wait_until(lambda: _is_in_sync(brokers))
        yield f"broker {number} hangs", writers.measure_wait(partial(_send_signal, broker, signal.SIGSTOP))
        _send_signal(broker, signal.SIGCONT)

    wait_until(lambda: _is_in_sync(brokers))
    yield "the brokers are restarted one after another", writers.measure_wait(lambda: _restart_each(brokers))

    seconds_with_outage = writers.measure_wait(lambda: _lose_two(brokers))
    yield "two brokers were down, and one is started", seconds_with_outage - _OUTAGE_SECONDS


def _restart_each(brokers: Sequence[Broker]) -> None:
    for broker in brokers[:_FAILING_BROKERS]:
        broker.stop()
        broker.start()
        wait_until(lambda: _is_in_sync(brokers))


def _lose_two(brokers: Sequence[Broker]) -> None:
    for broker in brokers[:2]:
        broker.kill()
    time.sleep(_OUTAGE_SECONDS)
    brokers[0].start()


def _send_signal(broker: Broker, number: signal.Signals) -> None:
    if broker.pid is not None:
        os.kill(broker.pid, number)


def _is_in_sync(brokers: Sequence[Broker]) -> bool:
    """Return whether all replicas are in sync."""
    try:
        with closing(KafkaAdminClient(bootstrap_servers=[broker.servers for broker in brokers])) as admin:
            partitions = [partition for topic in admin.describe_topics() for partition in topic["partitions"]]
    except KafkaError:
        return False
    return bool(partitions) and all(len(partition["isr_nodes"]) == len(brokers) for partition in partitions)


def _start_stack(folder: Path, exits: ExitStack) -> tuple[Sequence[Broker], Memory]:
    brokers = start_cluster(folder / "kafka", settings=_KAFKA_DEFAULTS)
    for broker in brokers:
        exits.callback(broker.kill)
    stack = Stack(folder, exits, brokers)
    configure(partitions=_PARTITIONS)
    run("topics", "create", "--replication", "3", "--min-insync", "2")
    workers = [exits.enter_context(stack.worker("all", f"worker-{number}")) for number in range(2)]
    wait_until(lambda: all(map(has_share, workers)))
    gateway = exits.enter_context(stack.gateway("gateway"))
    token = run_json("tokens", "create", "--tenant", _TENANT)["token"]
    return brokers, exits.enter_context(Memory(gateway.url, token=token, patience=_TIMEOUT_SECONDS))


def main() -> int:
    """Run the benchmark; return the exit code."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped
    with tempfile.TemporaryDirectory(prefix="mnemolog-failures-") as folder, ExitStack() as exits:
        brokers, memory = _start_stack(Path(folder), exits)
        writers = Writers(memory)
        with writers.keep_writing():
            for failure, seconds in measure_failures(brokers, writers):
                sys.stdout.write(f"{failure}: writes waited for {seconds:.0f} s\n")
                sys.stdout.flush()
        is_whole = writers.is_each_stored_once()
        sys.stdout.write(f"each acknowledged write is stored once: {is_whole}\n")
        run("audit", "verify")
    return 0 if is_whole else 1


if __name__ == "__main__":
    sys.exit(main())
