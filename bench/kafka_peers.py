"""A simpler job of the same shape as our workers', with quix-streams and as a bare loop. `kafka_events.py` runs it.

To sequence is to number each person's messages in Kafka transactions. To project is to write a row and an index entry
to Redis. Nothing is validated or hashed, and a repeated command counts twice. The bare loop cannot restore its numbers.
"""

from __future__ import annotations

import json
import os
import sys
from collections import Counter
from collections.abc import Iterable
from typing import Any

import redis
from confluent_kafka import Consumer, Producer

_SERVERS, _PREFIX = os.environ["MNEMOLOG_KAFKA"], os.environ["MNEMOLOG_TOPIC_PREFIX"]
_COMMANDS, _FACTS = f"{_PREFIX}memory.commands", f"{_PREFIX}memory.facts"
_BATCH = 2_000
"""As many as our projector takes at once, and four times as many as our sequencer."""


def _make_fact(command: dict[str, Any], number: int) -> dict[str, Any]:
    return {**command["target"], **command["parts"][0], "number": number}


def _write_rows(client: redis.Redis, facts: Iterable[dict[str, Any]]) -> None:
    rows = {f"{_PREFIX}{fact['invoker']}/{fact['number']}": fact for fact in facts}
    with client.pipeline() as transaction:
        transaction.mset({key: json.dumps(fact) for key, fact in rows.items()})
        transaction.zadd(f"{_PREFIX}index", {key: fact["number"] for key, fact in rows.items()})
        transaction.execute()


def _connect_redis() -> redis.Redis:
    return redis.Redis.from_url(os.environ["MNEMOLOG_REDIS"], protocol=2)


def _subscribe(topic: str) -> Consumer:
    settings = {"group.id": topic, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": _SERVERS, **settings})
    consumer.subscribe([topic])
    return consumer


def sequence_bare() -> None:
    """Number messages with confluent-kafka alone."""
    consumer = _subscribe(_COMMANDS)
    producer = Producer({"bootstrap.servers": _SERVERS, "transactional.id": _PREFIX})
    producer.init_transactions()
    numbers = Counter[str]()
    while True:
        if records := consumer.consume(_BATCH, 0.1):
            producer.begin_transaction()
            for record in records:
                command = json.loads(record.value() or b"")
                person = command["target"]["invoker"]
                producer.produce(_FACTS, json.dumps(_make_fact(command, numbers[person])), record.key())
                numbers[person] += 1
            positions = consumer.position(consumer.assignment())
            producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
            producer.commit_transaction()


def project_bare() -> None:
    """Write rows with confluent-kafka and redis-py alone."""
    consumer, client = _subscribe(_FACTS), _connect_redis()
    while True:
        if records := consumer.consume(_BATCH, 0.1):
            _write_rows(client, (json.loads(record.value() or b"") for record in records))
            consumer.commit(asynchronous=False)


def _create_application(topic: str, **options: Any) -> Any:
    from quixstreams import Application  # The bare loop runs without it.

    return Application(
        _SERVERS, consumer_group=topic, auto_offset_reset="earliest", commit_every=_BATCH, commit_interval=1, **options
    )


def sequence_quix() -> None:
    """Number messages exactly once, with the numbers in RocksDB and its changelog."""

    def number_message(command: dict[str, Any], state: Any) -> dict[str, Any]:
        person = command["target"]["invoker"]
        number = state.get(person, 0)
        state.set(person, number + 1)
        return _make_fact(command, number)

    app = _create_application(_COMMANDS, processing_guarantee="exactly-once", state_dir=os.environ["MNEMOLOG_DATA"])
    app.dataframe(app.topic(_COMMANDS)).apply(number_message, stateful=True).to_topic(app.topic(_FACTS))
    app.run()


def project_quix() -> None:
    """Write rows through a sink."""
    from quixstreams.sinks import BatchingSink

    client = _connect_redis()

    class RowSink(BatchingSink):  # type: ignore[misc]
        def write(self, batch: Iterable[Any]) -> None:
            _write_rows(client, (item.value for item in batch))

    app = _create_application(_FACTS)
    app.dataframe(app.topic(_FACTS)).sink(RowSink())
    app.run()


_JOBS = {
    ("bare", "sequencer"): sequence_bare,
    ("bare", "projector"): project_bare,
    ("quix", "sequencer"): sequence_quix,
    ("quix", "projector"): project_quix,
}

if __name__ == "__main__":
    _JOBS[sys.argv[1], sys.argv[2]]()
