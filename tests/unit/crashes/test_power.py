"""Acknowledged writes are durable: they survive even if all unflushed bytes are lost."""

import pytest

from mnemolog import Memory, MemoryEvent
from tests.support.crashes.disk import record_flushes, write_files

pytestmark = pytest.mark.unit


def read_texts(memory):
    return {
        "memories": [entry.text for entry in memory.list(user="ann")],
        "messages": [message.text for message in memory.conversation("chat", user="ann").messages()],
        "events": [event.body for event in memory.events(user="ann")],
    }


def publish(memory):
    with memory.publisher() as publisher:
        publisher.outcome(publisher.publish(MemoryEvent(agent="default", user="ann", text="Published.")))


WRITES = [
    lambda memory: memory.add("Likes tea.", user="ann", key="drink"),
    lambda memory: memory.add("Likes coffee.", user="ann", key="drink"),
    lambda memory: memory.conversation("chat", user="ann").add("user", "Hello."),
    lambda memory: memory.session("order", user="ann").add("shipped", {"parcel": "ZX81"}),
    publish,
    lambda memory: memory.delete(memory.list(user="ann")[0].id),
    lambda memory: memory.forget(user="ann"),
]


def test_guarantee_9_a_power_failure_right_after_an_acknowledgement_loses_nothing(data, tmp_path):
    failures = []
    with record_flushes(tmp_path) as flushes, Memory(data, model="hashing") as memory:
        for write in WRITES:
            write(memory)
            database = {path: content for path, content in flushes.read_folder(data).items() if ".db" in path.name}
            failures.append((database, read_texts(memory)))
    assert len({repr(texts) for _, texts in failures}) == len(WRITES)

    for files, acknowledged in failures:
        with Memory(write_files(tmp_path / "copy", files), model="hashing") as memory:
            assert read_texts(memory) == acknowledged
