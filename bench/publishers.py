"""Compare the ways to publish to Kafka, and measure an outcome's cost after others have written much.

`python -m bench.publishers [--kafka SERVERS]`. Without servers, a local broker is started.

- Rates: each round builds, publishes and flushes the same events in each way, half memories and half turns. A figure is
  the median of the rounds' ratios, by the clock and by this process's CPU time.
- Outcomes: publishers that have had an outcome stay idle while others write. Then each publishes one event and waits
  for its outcome, without a pause. The others' writes are copies of a real outcome, put straight into the one partition
  of the outcome topic: that is all that a publisher can see of them.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import tempfile
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from kafka import KafkaProducer

from bench.publishing import run_sequencer
from deploy.stack.kafka import Broker
from mnemolog import AsyncPublisher, MemoryEvent, Publisher, TurnEvent
from mnemolog.domain.codec import encode_outcome
from mnemolog.domain.values.topics import OUTCOMES
from mnemolog.process.server_process import run
from mnemolog.producers import Accepted, Outcome

_ROUNDS = 7
_PAIRS_PER_ROUND = 1_000
_IDLE_PUBLISHERS = 9
_FEW_WRITES, _MANY_WRITES = 2_000, 200_000
_TIMEOUT_SECONDS = 300.0
_MEMORY: dict[str, Any] = {"user": "ann", "text": "Ann prefers dark mode.", "metadata": {"topic": "ui"}}
_MESSAGES = [{"role": "user", "content": "Where is my order?"}, {"role": "assistant", "content": "It has shipped."}]
_TURN: dict[str, Any] = {"user": "ann", "conversation": "shop", "messages": _MESSAGES}


class _Seconds(NamedTuple):
    wall: float
    cpu: float


def measure_rates(servers: str, options: dict[str, Any]) -> dict[str, float]:
    """Return the rate of typed events relative to dicts, and that of `AsyncPublisher` relative to `Publisher`."""
    with Publisher(servers, inbox=True, **options) as publisher, asyncio.Runner() as runner:
        async_publisher = AsyncPublisher(servers, inbox=True, **options)
        ways: list[Callable[[], None]] = [
            lambda: _publish_dicts(publisher),
            lambda: _publish_typed(publisher),
            lambda: runner.run(_publish_async(async_publisher)),
        ]
        _warm_up, *rounds = [[_time(way) for way in ways] for _ in range(1 + _ROUNDS)]
        runner.run(async_publisher.close())

    return {
        "dicts, events per CPU second": median(2 * _PAIRS_PER_ROUND / dicts.cpu for dicts, _, _ in rounds),
        "typed / dicts, by the clock": median(dicts.wall / typed.wall for dicts, typed, _ in rounds),
        "typed / dicts, by CPU time": median(dicts.cpu / typed.cpu for dicts, typed, _ in rounds),
        "async / sync, by the clock": median(typed.wall / awaited.wall for _, typed, awaited in rounds),
        "async / sync, by CPU time": median(typed.cpu / awaited.cpu for _, typed, awaited in rounds),
    }


def measure_outcomes(servers: str, options: dict[str, Any], folder: Path) -> dict[str, float]:
    """Return the median CPU time of one event with its outcome, after few and after many writes of others."""
    cpu_ms = {}
    with run_sequencer(folder), ExitStack() as stack:
        publishers = [stack.enter_context(Publisher(servers, **options)) for _ in range(_IDLE_PUBLISHERS)]
        sample, *_ = [_make_round_trip(publisher) for publisher in publishers]
        for writes in (_FEW_WRITES, _MANY_WRITES):
            _copy_outcome(servers, options["topic_prefix"] + OUTCOMES, sample, writes)
            cpu_ms[writes] = 1_000 * median(_time(partial(_make_round_trip, idle)).cpu for idle in publishers)

    figures = {f"outcome after {writes:,} writes, CPU ms": cost for writes, cost in cpu_ms.items()}
    return figures | {"many / few writes": cpu_ms[_MANY_WRITES] / cpu_ms[_FEW_WRITES]}


def _time(work: Callable[[], object]) -> _Seconds:
    wall, cpu = time.perf_counter(), time.process_time()
    work()
    return _Seconds(time.perf_counter() - wall, time.process_time() - cpu)


def _publish_dicts(publisher: Publisher) -> None:
    for _ in range(_PAIRS_PER_ROUND):
        publisher.publish("memories.add.v1", _MEMORY)
        publisher.publish("conversations.add.v1", _TURN)
    publisher.flush()


def _publish_typed(publisher: Publisher) -> None:
    for _ in range(_PAIRS_PER_ROUND):
        publisher.publish(MemoryEvent(**_MEMORY))
        publisher.publish(TurnEvent(**_TURN))
    publisher.flush()


async def _publish_async(publisher: AsyncPublisher) -> None:
    for _ in range(_PAIRS_PER_ROUND):
        await publisher.publish(MemoryEvent(**_MEMORY))
        await publisher.publish(TurnEvent(**_TURN))
    await publisher.flush()


def _make_round_trip(publisher: Publisher) -> Outcome:
    outcome = publisher.outcome(publisher.publish(MemoryEvent(**_MEMORY)), _TIMEOUT_SECONDS)
    assert isinstance(outcome.result, Accepted), outcome
    return outcome


def _copy_outcome(servers: str, topic: str, outcome: Outcome, count: int) -> None:
    value = encode_outcome(outcome).value
    producer = KafkaProducer(bootstrap_servers=servers, linger_ms=5, batch_size=64 << 10, metrics_enabled=False)
    sent = [producer.send(topic, value, b"other-%d" % number, partition=0) for number in range(count)]
    producer.flush()
    producer.close()
    assert all(record.succeeded() for record in sent)


def main() -> None:
    """Measure and print JSON."""
    parser = argparse.ArgumentParser(description="Compare the ways to publish, and measure the cost of an outcome.")
    parser.add_argument("--kafka", help="bootstrap servers")
    servers = parser.parse_args().kafka

    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as folder, ExitStack() as stack:
        if not servers:
            broker = Broker(Path(folder, "kafka"))
            broker.start()
            stack.callback(broker.stop)
            servers = broker.servers

        prefix = f"bench-{uuid.uuid4().hex[:8]}."
        settings = {"RUNTIME": "kafka", "KAFKA": servers, "PARTITIONS": "1", "TOPIC_PREFIX": prefix}
        os.environ |= {f"MNEMOLOG_{name}": value for name, value in settings.items()}
        run("topics", "create")

        options = {"tenant": "acme", "actor": "agent/bench", "topic_prefix": prefix}
        figures = measure_outcomes(servers, options, Path(folder)) | measure_rates(servers, options)
    print(json.dumps({name: round(value, 2) for name, value in figures.items()}, indent=2))


if __name__ == "__main__":
    main()
