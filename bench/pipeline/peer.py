"""A simpler job of the same shape as our sequencer and projector, in quix-streams. Its argument is the role.

It numbers each user's messages in Kafka transactions, and writes a row and two index entries to Redis. Nothing is
validated or hashed, a retried command counts twice, and it commits only once a second.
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
"""As many as our projector takes at once, and four times as many as our sequencer."""


class _RowSink(BatchingSink):  # type: ignore[misc]  # quix-streams is not in the project's environment
    """Writes rows. The indexes have the names of ours, so that the benchmark counts both alike."""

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


def _create_application(topic: str, **options: Any) -> Any:
    servers = os.environ["MNEMOLOG_KAFKA"]
    return Application(
        servers, consumer_group=topic, auto_offset_reset="earliest", commit_every=_BATCH, commit_interval=1, **options
    )


def sequence() -> None:
    """Number messages exactly once, with the numbers in RocksDB and its changelog."""
    app = _create_application(_COMMANDS, processing_guarantee="exactly-once")
    app.dataframe(app.topic(_COMMANDS)).apply(_number_messages, stateful=True, expand=True).to_topic(app.topic(_FACTS))
    app.run()


def project() -> None:
    """Write rows through a sink."""
    app = _create_application(_FACTS)
    app.dataframe(app.topic(_FACTS)).sink(_RowSink())
    app.run()


if __name__ == "__main__":
    {"sequencer": sequence, "projector": project}[sys.argv[1]]()
