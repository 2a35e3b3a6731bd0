"""Measure a scan of all of a tenant's events: `python -m bench.event_scans`. Starts Kafka and Redis (Linux).

1. Each store holds 100,000 tool calls of 500 users, who take turns to append a batch.
2. The bytes that Redis sends for one query across users are compared with the bytes for reading user by user. The
   program exits with 1 if the query needs more than twice as many.
3. CPU time includes the client, and on Kafka also the gateway and Redis.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from os import environ
from pathlib import Path

from bench.kafka_size import Stack, configure
from bench.rounds import read_cpu_seconds
from mnemolog import Memory, Publisher, SessionEvent
from mnemolog.process.server_process import run, run_json

_USERS, _MAX_RATIO, _BATCHES_IN_FLIGHT, _PATIENCE = 500, 2, 100, 600
_BODY = {"role": "assistant", "tool_calls": [{"function": {"name": "look_up", "arguments": '{"order": "ZX81QP"}'}}]}
_CONDITIONS: dict[str, dict[str, object]] = {
    "a path": {"body.tool_calls.function.name": "cancel"},
    "any text": {"body": {"$icontains": "gv1n64"}},
}


def _fill(memory: Memory, publisher: Publisher, events: int, batch: int) -> None:
    users = [f"user-{number % _USERS}" for number in range(events // batch)]
    for start in range(0, len(users), _BATCHES_IN_FLIGHT):
        receipts = [
            publisher.publish([SessionEvent(user=user, session="run", type="llm.reply", body=_BODY)] * batch)
            for user in users[start : start + _BATCHES_IN_FLIGHT]
        ]
        publisher.outcomes(receipts, _PATIENCE)
        memory.wait_visible(*receipts)


def _measure_speed(memory: Memory, events: int, pids: Sequence[int] = ()) -> None:
    for name, where in _CONDITIONS.items():
        before = time.process_time() + read_cpu_seconds(*pids)
        assert memory.events(where=where) == []
        seconds = time.process_time() + read_cpu_seconds(*pids) - before
        sys.stdout.write(f"  `where` on {name}: {events / seconds:,.0f} events per CPU second\n")


def _compare_bytes(stack: Stack, memory: Memory, events: int) -> None:
    def count_bytes(reads: Sequence[Callable[[], Sequence[object]]]) -> int:
        before = stack.redis.info()["total_net_output_bytes"]
        assert sum(len(read()) for read in reads) == events
        return int(stack.redis.info()["total_net_output_bytes"] - before)

    apart = count_bytes([partial(memory.events, user=f"user-{number}") for number in range(_USERS)])
    together = count_bytes([memory.events])
    figure = f"{together / 1e6:.1f} MB, or {together / apart:.2f} times the {apart / 1e6:.1f} MB for user by user"
    stack.report("Redis sent for all events", figure, met=together <= _MAX_RATIO * apart)


def _measure_on_kafka(stack: Stack, partitions: int, events: int, batch: int) -> None:
    prefix = f"p{partitions}."
    configure(partitions=partitions, topic_prefix=prefix, tenant_rate=0)
    run("topics", "create")
    with stack.gateway(f"gateway-{partitions}") as gateway, ExitStack() as exits:
        for role in ("sequencer", "projector"):
            exits.enter_context(stack.worker(role, f"{role}-{partitions}"))
        token = run_json("tokens", "create", "--tenant", "acme")["token"]
        memory = exits.enter_context(Memory(gateway.url, token=token, patience=_PATIENCE))
        with Publisher(
            environ["MNEMOLOG_KAFKA"], tenant="acme", actor="agent/bench", topic_prefix=prefix, inbox=False
        ) as publisher:
            _fill(memory, publisher, events, batch)
        _compare_bytes(stack, memory, events)
        _measure_speed(memory, events, [gateway.pid, stack.redis.info()["process_id"]])


def main() -> int:
    """Measure both runtimes, and print the figures."""
    parser = argparse.ArgumentParser(prog="python -m bench.event_scans", description=__doc__)
    parser.add_argument("--events", type=int, default=100_000)
    parser.add_argument("--batch", type=int, default=20, help="how many events a user appends at once")
    parser.add_argument("--partitions", type=int, nargs="+", default=[16, 64])
    options = parser.parse_args()
    events = options.events - options.events % options.batch

    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as root, ExitStack() as exits:
        sys.stdout.write("Embedded mode\n")
        with Memory(Path(root, "folder"), model="hashing") as memory:
            with memory.publisher() as publisher:
                _fill(memory, publisher, events, options.batch)
            _measure_speed(memory, events)

        stack = Stack(Path(root), exits)
        for partitions in options.partitions:
            sys.stdout.write(f"Kafka with {partitions} partitions\n")
            _measure_on_kafka(stack, partitions, events, options.batch)
    return int(stack.missed > 0)


if __name__ == "__main__":
    sys.exit(main())
