"""A projection of your own as a Faust agent: the memories of all tenants in a table of SQLite.

    export MNEMOLOG_KAFKA=localhost:9092
    python examples/faust_projection.py worker

After a crash Faust delivers the last records again, so every statement here can be repeated.
"""
# ruff: noqa: SLF001 -- Faust has no setting for how it commits

import os
import sqlite3
from typing import Any

import aiokafka
import faust
from faust.transport.consumer import Consumer

from mnemolog.consumers import Change, Erasure, MemoryAdded, MemoryRestored, MemoryRetired, MemoryUpdated, decode_record


class CommittedConsumer(aiokafka.AIOKafkaConsumer):  # type: ignore[misc] # aiokafka ships no types
    """Skips the records of aborted transactions. Faust has no setting for that, short of its exactly-once mode."""

    def __init__(self, *topics: str, **options: Any) -> None:
        """Take Faust's options but one."""
        super().__init__(*topics, **options | {"isolation_level": "read_committed"})


def find_next_offset(consumer: Any, partition: faust.types.TP) -> int | None:
    """Return the offset to commit: the one after the last applied record, as the agent applies them in order.

    Faust's own rule gets stuck at the gaps that transaction markers and compaction leave between offsets.
    """
    consumer._gap.pop(partition, None)
    consumer._acked_index.pop(partition, None)
    applied = consumer._acked.pop(partition, None)
    return max(applied) + 1 if applied else None


aiokafka.AIOKafkaConsumer = CommittedConsumer
Consumer._new_offset = find_next_offset  # type: ignore[method-assign, assignment] # as above
PREFIX = os.environ.get("MNEMOLOG_TOPIC_PREFIX", "")

app = faust.App(
    f"{PREFIX}memory-copy",
    broker=[f"kafka://{server}" for server in os.environ["MNEMOLOG_KAFKA"].split(",")],
    topic_disable_leader=True,
    web_enabled=False,
)
facts = app.topic(f"{PREFIX}memory.facts", key_serializer="raw", value_serializer="raw", allow_empty=True)

database = sqlite3.connect("memories.db", isolation_level=None)
database.execute("PRAGMA secure_delete = ON")
database.execute("CREATE TABLE IF NOT EXISTS memories (id PRIMARY KEY, tenant, person, text, current)")


@app.agent(facts)
async def copy_memories(stream: faust.StreamT[Any]) -> None:
    """Apply each fact to the table."""
    async for event in stream.events():
        record = event.message
        match fact := decode_record(record.key, record.value, record.headers):
            case Change(payload=MemoryAdded(invoker=person, content=text)):
                database.execute("REPLACE INTO memories VALUES (?, ?, ?, ?, 1)", (fact.id, fact.tenant, person, text))
            case Change(payload=MemoryUpdated(), fields={"content": text}):
                database.execute("UPDATE memories SET text = ? WHERE id = ?", (text, fact.id))
            case Change(payload=MemoryRetired()):
                database.execute("UPDATE memories SET current = 0 WHERE id = ?", (fact.id,))
            case Change(payload=MemoryRestored()):
                database.execute("UPDATE memories SET current = 1 WHERE id = ?", (fact.id,))
            case Erasure(ids=ids):
                database.executemany("DELETE FROM memories WHERE id = ?", zip(ids))


if __name__ == "__main__":
    app.main()
