"""A simplified equivalent of our sequencer and projector, written with quix-streams.

    python peer.py COMMIT_INTERVAL_MS ROLE

The job numbers each user's messages in Kafka transactions, and writes a row and two index entries to Redis.
Nothing is validated or hashed, and a retried command counts twice.
"""

from __future__ import annotations

import json
import os
import sys
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import redis
from quixstreams import Application
from quixstreams.sinks import BatchingSink

_PREFIX = os.environ["MNEMOLOG_TOPIC_PREFIX"]
_COMMANDS, _FACTS = f"{_PREFIX}memory.commands", f"{_PREFIX}memory.facts"
_BATCH = 2_000
"""The same batch size as our projector, and four times our sequencer's."""


class _RowSink(BatchingSink):  # type: ignore[misc]  # quix-streams is not in the project's environment
    """Writes rows, using our index names so that the benchmark counts both systems the same way."""

    def __init__(self) -> None:
        super().__init__()
        self._redis = redis.Redis.from_url(os.environ["MNEMOLOG_REDIS"], protocol=2)

    def write(self, batch: Iterable[Any]) -> None:
        rows = {f"{item.value['invoker']}/{item.value['number']}": item.value for item in batch}
        indexes = defaultdict[str, dict[str, int]](dict)
        for key, fact in rows.items():
            indexes['peer:i:["messages","acme"]'][key] = fact["number"]
            indexes[f'peer:i:["messages","acme","invoker"]{fact["invoker"]}'][key] = fact["number"]

        with self._redis.pipeline() as transaction:
            transaction.mset({key: json.dumps(fact) for key, fact in rows.items()})
            for name, members in indexes.items():
                transaction.zadd(name, members)
            transaction.execute()


def _number_messages(command: dict[str, Any], state: Any) -> list[dict[str, Any]]:
    target, parts = command["target"], command["parts"]
    first = state.get(target["invoker"], 0)
    state.set(target["invoker"], first + len(parts))
    return [{**target, **part, "number": number} for number, part in enumerate(parts, first)]


def _create_application(topic: str, interval: float, **options: Any) -> Any:
    if interval < 1:  # Otherwise the Kafka client's own delays would outweigh a short commit interval.
        no_delay = {"socket.nagle.disable": True}
        options |= {
            "consumer_poll_timeout": interval,
            "consumer_extra_config": no_delay,
            "producer_extra_config": {**no_delay, "linger.ms": 0, "retry.backoff.ms": 5},
        }
    servers = os.environ["MNEMOLOG_KAFKA"]
    return Application(
        servers,
        consumer_group=topic,
        auto_offset_reset="earliest",
        commit_every=_BATCH,
        commit_interval=interval,
        **options,
    )


def sequence(interval: float) -> None:
    """Number messages exactly once, with the numbers in RocksDB and its changelog."""
    app = _create_application(_COMMANDS, interval, processing_guarantee="exactly-once")
    app.dataframe(app.topic(_COMMANDS)).apply(_number_messages, stateful=True, expand=True).to_topic(app.topic(_FACTS))
    app.run()


def project(interval: float) -> None:
    """Write rows through a sink."""
    app = _create_application(_FACTS, interval)
    app.dataframe(app.topic(_FACTS)).sink(_RowSink())
    app.run()


if __name__ == "__main__":
    {"sequencer": sequence, "projector": project}[sys.argv[2]](int(sys.argv[1]) / 1_000)
