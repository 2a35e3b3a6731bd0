"""The read cost of historical queries, and the disk usage per message."""

import random
from datetime import UTC, datetime

import pytest

from mnemolog import Memory
from mnemolog.audit import fact_index

pytestmark = pytest.mark.unit


def test_a_historical_query_is_correct_and_reads_few_facts(tmp_path, monkeypatch):
    dice, read, read_at = random.Random(3), [], fact_index.read_at

    def make_text():
        return " ".join(dice.choices(["tea", "milk", "rain", "oslo", "cats", "jazz", "chess"], k=dice.randrange(3, 30)))

    def search(query, **options):
        return [(hit.id, hit.text) for hit in memory.search(query, user="ann", mode="meaning", limit=3, **options)]

    async def count(log, partition, offsets):
        read.extend(offsets)
        return await read_at(log, partition, offsets)

    with Memory(tmp_path, model="hashing") as memory:
        memory.add_many([{"text": make_text()} for _ in range(120)], user="ann")
        memory.conversation("chat", user="ann").add_many([{"role": "user", "text": "hello"}] * 100)
        while memory.search("tea", user="ann").missing:
            pass
        then = {query: search(query) for query in ("green tea", "rain in oslo")}
        moment = datetime.now(UTC)
        for query, hits in then.items():
            memory.update(hits[0][0], text="something else")
            memory.add_many([{"text": query}] * 5, user="ann")
        monkeypatch.setattr(fact_index, "read_at", count)
        assert {query: search(query, as_of=moment) for query in then} == then
        assert len(read) < 20
        read.clear()
        assert len(memory.history(hits[0][0])) == len(read) == 2


@pytest.mark.slow
def test_a_short_message_uses_at_most_three_kilobytes_on_disk(tmp_path):
    sizes = []
    for count in (100, 1_000):
        with Memory(tmp_path, model="hashing") as memory:
            for number in range(count):
                memory.conversation(f"chat-{number % 10}", user="ann").add("user", f"{number:072}")
        sizes.append((tmp_path / "mnemolog.db").stat().st_size)
    assert (sizes[1] - sizes[0]) / 1_000 <= 3_000
